name: Weekly
on:
  schedule: [{ cron: "17 1 * * 6" }]
  workflow_dispatch:
permissions: { contents: read }
jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        command:
          - .ci/run --full
          - tests/run fixtures
          - tests/run package
          - tests/run arm pi
          - tests/run simulation-long
          - tests/run lan-long
          - tests/run last-word
          - tests/run interop-long rabbitmq seaweedfs
          - tests/run kafka-long device-long operations-long
          - tests/run crash-long year-long
          - tests/run plant fleet
    runs-on: ubuntu-latest
    timeout-minutes: 360
    env: { EDGE_SOAK_S: 1800 } # With an hour for each soak test, lan-long could exceed that limit.
    container: { image: "rust:1.100-bookworm", options: --privileged --init }
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { fetch-depth: 0, persist-credentials: false }
      - uses: ./.github/actions/setup
      - run: ${{ matrix.command }}
