# The mutant scores, fuzzing, the release artifacts and the tests that require root. seeds.yml runs the fresh seeds.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  nightly:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
        # `cargo install --git` cannot fetch from a shallow clone.
        with: { persist-credentials: false, fetch-depth: 0 }
      - uses: ./.github/actions/setup
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" ci/nightly 10000 0
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: reports
          path: |
            target/sim/*.json*
            target/sim/*.md
            target/sim-failures
            target/fuzz/findings
