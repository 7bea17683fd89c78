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
    - uses: ./.github/actions/toolchains
    # It has the tools and the dependencies of the tests. Programs that ship are built from nothing.
    - uses: actions/cache@55cc8345863c7cc4c66a329aec7e433d2d1c52a9 # v6.1.0
      with:
        key: tests-${{ hashFiles('Cargo.*', 'tests/run', 'tests/*/install', '.ci/*', '.github/actions/*/*') }}
        path: |
          target/test-tools
          target/checks
          target/checked/build
          !target/checked/build/edge-broker
