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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - run: git config --system safe.directory '*'
      - uses: ./.github/actions/toolchains
      - run: edge-broker/package/build --only ${{ matrix.target }}
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - run: git config --system safe.directory '*'
      - uses: ./.github/actions/toolchains
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with: { pattern: program-*, merge-multiple: true, path: target/programs }
      - run: >-
          edge-broker/package/release --programs target/programs
          --only amd64 --only aarch64 --only armv7 --only armv6
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with: { name: packages, path: "target/cross/edge-broker-*/*", if-no-files-found: error }
