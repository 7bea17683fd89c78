name: Set up the tests
description: Installs the tools that tests/run cannot install itself, and restores the cache.
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        # The checkout belongs to another user, and some tests clone it or ignore the global file.
        git config --system safe.directory '*'
        rustup component add clippy rustfmt rust-src
        rustup target add thumbv7m-none-eabi riscv32imc-unknown-none-elf
        echo CARGO_INCREMENTAL=0 >>"$GITHUB_ENV"
    # The Go of Debian 12 is too old for the Kafka client.
    - uses: actions/setup-go@d8cbb8045d7f43706b9177cceb36c1f91a6644d5 # v7.1.0
      with: { go-version: stable, cache: false }
    - uses: mamba-org/setup-micromamba@f457c30a868e4760d3a6fcea5f25dc655b8edf39 # v3.2.1
      with: { micromamba-binary-path: /usr/local/bin/micromamba, init-shell: none, post-cleanup: none }
    # It has the tools and the dependencies of the tests. Programs that ship are built from nothing.
    - uses: actions/cache@55cc8345863c7cc4c66a329aec7e433d2d1c52a9 # v6.1.0
      with:
        key: tests-${{ hashFiles('Cargo.*', 'tests/run', 'tests/*/install', '.ci/*') }}
        path: |
          target/test-tools
          target/checks
          target/checked/build
          !target/checked/build/edge-broker
