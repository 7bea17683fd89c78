name: CI
on:
  push: { branches: [main] }
  pull_request:
  schedule: [{ cron: "17 4 * * 1" }] # New advisories appear without a commit.
permissions: { contents: read }
jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    # The tests install Debian's packages, mount file systems and create network namespaces.
    container: { image: "rust:1.100-bookworm", options: --privileged --init }
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { fetch-depth: 0 } # Some checks compare with the last release.
      - uses: ./.github/actions/setup
      - run: .ci/run
  deny:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: EmbarkStudios/cargo-deny-action@bb119f768ea239e765aeaef5769558d4f21213aa # v2.1.5
        with: { command: check licenses advisories }
