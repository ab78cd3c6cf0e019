# For a tag such as v0.5.0: runs the gate, builds and tests the artifacts, pushes the image, and drafts a release.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  gate:
    uses: ./.github/workflows/gate.yml

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - name: Check that the tag matches the version
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      # The published binaries are built without a cache.
      - uses: ./.github/actions/setup
      - name: Build and test the artifacts
        run: |
          as_root=(sudo --preserve-env env "PATH=$PATH" "HOME=$HOME")
          "${as_root[@]}" ci/deploy/release
          "${as_root[@]}" ci/deploy/artifacts tarball arm64 deb image
          "${as_root[@]}" "HOTFIRE=$PWD/target/static/x86_64-unknown-linux-gnu/dist/hotfire" ci/deploy/cluster
          sudo chown -R "$USER" target
      - name: Package the chart with the published image as its default
        run: |
          sed -i "s|^  repository: \"\"|  repository: ghcr.io/${GITHUB_REPOSITORY,,}|" packaging/helm/hotfire/values.yaml
          "$(ci/deploy/tools)/helm" package packaging/helm/hotfire --destination target/dist
          cd target/dist && sha256sum hotfire-*.tgz >>SHA256SUMS
      - uses: actions/upload-artifact@v4
        with: { name: dist, path: target/dist, if-no-files-found: error }

  publish:
    needs: [gate, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - uses: actions/download-artifact@v4
        with: { name: dist, path: dist }
      - name: Push the image
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          docker buildx create --use
          docker buildx build --push --platform linux/amd64,linux/arm64 --file packaging/Containerfile \
            --tag "ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}" dist
      - name: Draft the release
        run: gh release create "$GITHUB_REF_NAME" dist/* --draft --verify-tag --notes "See CHANGELOG.md."
