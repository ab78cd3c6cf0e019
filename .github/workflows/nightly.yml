# The steps of ci/nightly, except the fresh seeds, which seeds.yml runs. A hosted job ends after six hours
# and has one small disk, so each long step and each kind of build has its own job.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      seeds:
        description: The number of seeds, of which `branches` runs a fifth and `determinism` a tenth
        type: number
        default: 10000
permissions:
  contents: read
env:
  SEEDS: ${{ inputs.seeds || 10000 }}
jobs:
  source:
    name: ${{ matrix.steps }}
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        # Jobs with the same dependencies share a cache.
        include:
          - { steps: branches determinism, cache: simulator }
          - { steps: coverage, cache: simulator }
          - { steps: mutants entries, cache: mutants }
          - { steps: default-mix, cache: simulator }
          - { steps: platforms, cache: platforms }
          - { steps: model, cache: model }
          - { steps: fuzz api-server, cache: tools }
    steps:
      - uses: actions/checkout@v4
        # `api-server` upgrades the chart of an earlier commit.
        with: { persist-credentials: false, fetch-depth: 0 }
      - uses: ./.github/actions/setup
        with: { cache: "${{ matrix.cache }}" }
      - uses: ./.github/actions/nightly
        with: { steps: "${{ matrix.steps }}" }

  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - uses: ./.github/actions/setup
        with: { cache: release }
      - uses: ./.github/actions/nightly
        with: { steps: release }
      # An artifact does not keep the modes of its files.
      - run: tar -cf release.tar target/dist target/static/x86_64-unknown-linux-gnu/dist/hotfire
      - uses: actions/upload-artifact@v4
        with: { name: release, path: release.tar, overwrite: true, retention-days: 3 }

  binary:
    name: ${{ matrix.steps }}
    needs: release
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        include:
          - { steps: artifacts cluster, cache: tools }
          - { steps: crashes, cache: tools }
          - { steps: host-names, cache: interop }
          - { steps: upgrade, cache: upgrade }
          - { steps: interop, cache: interop }
    steps:
      - uses: actions/checkout@v4
        # `cargo install --git` cannot fetch from a shallow clone, and `upgrade` builds earlier commits.
        with: { persist-credentials: false, fetch-depth: 0 }
      - uses: ./.github/actions/setup
        with: { cache: "${{ matrix.cache }}" }
      - uses: actions/download-artifact@v4
        with: { name: release }
      - run: tar -xf release.tar && rm release.tar
      - uses: ./.github/actions/nightly
        with: { steps: "${{ matrix.steps }}" }
