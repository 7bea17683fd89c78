# Makes a trial of any branch, also in a fork. It needs no tag and no key, and publishes nothing.
name: Packages
on: workflow_dispatch
permissions: { contents: read }
jobs:
  program:
    strategy:
      fail-fast: false
      matrix: { target: [amd64, aarch64, armv7, armv6] }
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container: { image: "rust:1.100-bookworm", options: --init }
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with: { persist-credentials: false }
      - run: git config --system safe.directory '*'
      - run: edge-broker/package/build --only ${{ matrix.target }}
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: program-${{ matrix.target }}
          path: target/cross/package/*/edge-broker # The artifact keeps the folder of the target.
          if-no-files-found: error
          retention-days: 7
  packages:
    needs: program
    runs-on: ubuntu-latest
    timeout-minutes: 30
    # buildah needs the privileges.
    container: { image: "rust:1.100-bookworm", options: --privileged --init }
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with: { persist-credentials: false }
      - run: git config --system safe.directory '*'
      - uses: actions/download-artifact@37930b1c2abaa49bbe596cd826c3c89aef350131 # v7.0.0
        with: { pattern: program-*, merge-multiple: true, path: target/programs }
      - run: >-
          edge-broker/package/release --programs target/programs
          --only amd64 --only aarch64 --only armv7 --only armv6
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with: { name: packages, path: "target/cross/edge-broker-*/*", if-no-files-found: error }
