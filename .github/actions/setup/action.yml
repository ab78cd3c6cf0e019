name: setup
description: Installs the toolchains that the scripts in ci/ expect, and restores a cache of builds.
inputs:
  cache:
    description: The name of the cache. By default, nothing is cached.
    default: ""
runs:
  using: composite
  steps:
    # A hosted runner guarantees only 14 GB, and a broker rejects sends on a nearly full disk.
    - if: runner.environment == 'github-hosted'
      shell: bash
      run: |
        sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet /usr/share/swift
        df -h .
    - shell: bash
      run: |
        version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
        rustup toolchain install "$version" --profile minimal --component clippy,llvm-tools,rustfmt
        rustup default "$version"
        echo "CARGO_TARGET_DIR=$GITHUB_WORKSPACE/target" >>"$GITHUB_ENV"
    - uses: actions/setup-java@v4
      with: { distribution: temurin, java-version: "25" }
    - uses: actions/setup-go@v5
      with: { go-version: "1.27", cache: false }
    - uses: actions/setup-node@v4
      with: { node-version: "26" }
    - uses: actions/setup-python@v5
      with: { python-version-file: .python-version }
    - uses: mamba-org/setup-micromamba@v2
      with: { init-shell: none }
    # This cache keeps only the compiled dependencies, so no result of ci/full reaches another run.
    - if: inputs.cache != ''
      uses: Swatinem/rust-cache@v2
      with: { shared-key: "${{ inputs.cache }}", save-if: "${{ github.ref == 'refs/heads/main' }}" }
    # Caches are saved in reverse order, so these files are saved before the previous action deletes them.
    - if: contains(fromJSON('["full", "upgrade"]'), inputs.cache)
      uses: actions/cache@v4
      with:
        path: |
          target/old-binaries
          target/tools/semver-*
        key: releases-${{ inputs.cache }}-${{ hashFiles('ci/full', 'ci/nightly', 'ci/old-binary', 'ci/semver') }}
