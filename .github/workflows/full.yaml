# This adds the tests that need Debian 12 or cgroup v1 to those of portable.yaml. It runs only if the repository variable
# FULL_RUNNER has the label of a self-hosted runner (CONTRIBUTING.md). A release does not wait for it.
name: Full tests

on:
  push:
    branches: [main]
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    if: vars.FULL_RUNNER != ''
    runs-on: ${{ vars.FULL_RUNNER }}
    timeout-minutes: 600
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the upgrade tests build earlier releases
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          check-latest: true
          cache: false # the runner keeps its own
      - uses: ./.github/actions/clients
      - run: make full
      - run: make long
        if: github.event_name == 'schedule'
