name: Install the toolchains
description: Installs the compilers and runtimes that Debian 12 has only in older versions, and micromamba.
runs:
  using: composite
  steps:
    - uses: actions/setup-go@d8cbb8045d7f43706b9177cceb36c1f91a6644d5 # v7.1.0
      with: { go-version: "1.27", cache: false }
    - uses: mamba-org/setup-micromamba@f457c30a868e4760d3a6fcea5f25dc655b8edf39 # v3.2.1
      with: { micromamba-binary-path: /usr/local/bin/micromamba, init-shell: none, post-cleanup: none }
    - shell: bash
      run: |
        .github/actions/toolchains/install /opt/toolchains /usr/local/bin
        tests/require cc c++ cmake go java mvn node python3
