name: Release
on:
  push: { tags: ["v[0-9]+.[0-9]+.[0-9]+"] }
permissions: { contents: read }
# A job has 6 hours and 14 GB of disk, so each step of the script has its own. The steps run code from
# several registries, so their jobs have no key and may write nothing.
jobs:
  test:
    strategy:
      fail-fast: false
      matrix: { step: [upgrade, tests] }
    runs-on: ubuntu-latest
    timeout-minutes: 360
    container: { image: "rust:1.100-bookworm", options: --privileged --init }
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { fetch-depth: 0, persist-credentials: false }
      - uses: ./.github/actions/setup
      - run: edge-broker/package/release --unsigned --step ${{ matrix.step }}
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with: { name: "step-${{ matrix.step }}", path: target/cross/steps, if-no-files-found: error }
  program:
    strategy:
      fail-fast: false
      matrix: { step: [amd64, aarch64, armv7, armv6] }
    runs-on: ubuntu-latest
    timeout-minutes: 240
    container: { image: "rust:1.100-bookworm", options: --init }
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { fetch-depth: 0, persist-credentials: false }
      - run: git config --system safe.directory '*'
      - uses: ./.github/actions/toolchains
      - run: edge-broker/package/release --unsigned --step ${{ matrix.step }}
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with: { name: "step-${{ matrix.step }}", path: target/cross/steps, if-no-files-found: error }
  files:
    needs: [test, program]
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container: { image: "rust:1.100-bookworm", options: --privileged --init }
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { fetch-depth: 0, persist-credentials: false }
      - run: git config --system safe.directory '*'
      - uses: ./.github/actions/toolchains
      # These are for the C library.
      - run: >-
          rustup target add thumbv6m-none-eabi thumbv7m-none-eabi thumbv7em-none-eabihf
          riscv32imc-unknown-none-elf
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with: { pattern: step-*, merge-multiple: true, path: target/cross/steps }
      - run: edge-broker/package/release --unsigned --step files
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with: { name: release, path: "target/cross/edge-broker-*/*", if-no-files-found: error }
  sign:
    needs: files
    runs-on: ubuntu-latest
    permissions: { contents: write }
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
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
