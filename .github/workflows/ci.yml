# MAINTAINING.md#what-is-tested says how far this workflow has been tested.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    # No container, because the tests start their hosts with systemd-nspawn.
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@e797f83bcb11b83ae66e0230d6156d7c80228e7c # v6.0.0
        with:
          python-version: "3.15"
      # The runner's PATH has that Python, and Go, which some slow tests need.
      - run: sudo env "PATH=$PATH" .ci/run
