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
    - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16 # v6.5.0
      with: { go-version: stable, cache: false }
    - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      with: { micromamba-binary-path: /usr/local/bin/micromamba, init-shell: none, post-cleanup: none }
    # It has the tools and the dependencies of the tests. Programs that ship are built from nothing.
    - uses: actions/cache@0057852bfaa89a56745cba8c7296529d2fc39830 # v4.3.0
      with:
        key: tests-${{ hashFiles('Cargo.*', 'tests/run', 'tests/*/install', '.ci/*') }}
        path: |
          target/test-tools
          target/checks
          target/debug/build
          !target/debug/build/edge-broker
