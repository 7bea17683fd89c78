name: CI
on:
  push: { branches: [main] }
  pull_request:
  schedule: [{ cron: "17 4 * * 1" }] # New advisories appear without a commit.
permissions: { contents: read }
jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    # The tests install Debian's packages, mount file systems and create network namespaces.
    container: { image: "rust:1.95-bookworm", options: --privileged --init }
    steps:
      - uses: actions/checkout@v5
        with: { fetch-depth: 0 } # Some checks compare with the last release.
      - run: git config --global --add safe.directory "$PWD"
      - run: rustup component add clippy rustfmt
      - uses: actions/setup-go@v6 # The Go of Debian 12 is too old for the Kafka client.
        with: { go-version: stable, cache: false }
      - run: .ci/run
  deny:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - uses: EmbarkStudios/cargo-deny-action@v2
        with: { command: check licenses advisories }
