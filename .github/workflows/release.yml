name: Release
on:
  push: { tags: ["v[0-9]+.[0-9]+.[0-9]+"] }
permissions: { contents: read }
jobs:
  # The tests run code from several registries, so this job has no key and may write nothing.
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    container: { image: "rust:1.95-bookworm", options: --privileged --init }
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with: { fetch-depth: 0, persist-credentials: false }
      - uses: ./.github/actions/setup
      - run: edge-broker/package/release --unsigned
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with: { name: release, path: "target/cross/edge-broker-*/*", if-no-files-found: error }
  sign:
    needs: build
    runs-on: ubuntu-latest
    permissions: { contents: write }
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with: { persist-credentials: false }
      - uses: actions/download-artifact@37930b1c2abaa49bbe596cd826c3c89aef350131 # v7.0.0
        with: { name: release, path: target/cross }
      - run: |
          install -m 600 /dev/stdin "$RUNNER_TEMP/key" <<<"$KEY"
          edge-broker/package/release --sign target/cross/edge-broker-* --key "$RUNNER_TEMP/key"
        env: { KEY: "${{ secrets.RELEASE_SIGNING_KEY }}" }
      # It stays a draft until a person publishes it.
      - run: |
          cd target/cross/edge-broker-*
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file NOTES.md ./*
        env: { GH_TOKEN: "${{ github.token }}", GH_REPO: "${{ github.repository }}" }
