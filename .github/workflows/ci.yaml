name: CI

on:
  pull_request:
  push:
    branches: [main]
  schedule:
    - cron: "17 3 * * 0"
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade tests build earlier releases
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26" # the newest patch release; go.mod names the oldest
          check-latest: true
      - run: .ci/run

  # make full needs root and cgroup v1, which GitHub's own runners lack. Pull requests from forks run only the job above.
  # A fork can edit this condition, so the repository must also require approval for their runs (CONTRIBUTING.md).
  full:
    if: github.event_name != 'pull_request' || github.event.pull_request.head.repo.full_name == github.repository
    runs-on: [self-hosted, debian-12]
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade tests build earlier releases
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26" # the newest patch release; go.mod names the oldest
          check-latest: true
          cache: false # the runner keeps its own
      - run: make full

  # The slowest tests, which make full leaves out.
  long:
    if: github.event_name == 'schedule'
    runs-on: [self-hosted, debian-12]
    timeout-minutes: 200
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          check-latest: true
          cache: false
      - run: make long
