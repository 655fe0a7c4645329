# The tests run as root in Debian 12, the system of the package. They mount file systems, so the
# containers are privileged, and /tmp is a volume rather than an overlay.
name: tests

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  usual:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.14"]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: python:${{ matrix.python }}-bookworm
      options: --privileged --init --volume /tmp
    env:
      PYTHON: /usr/local/bin/python3
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests compare with earlier releases
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run

  all:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    container:
      image: python:3.11-bookworm
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
      # A job has six hours. What is left then continues in the next night.
      - uses: actions/cache/restore@v4
        with:
          path: .pytest_cache
          key: all-${{ github.run_id }}
          restore-keys: all-
      - run: scripts/test --all
        timeout-minutes: 340
      - uses: actions/cache/save@v4
        if: always()
        with:
          path: .pytest_cache
          key: all-${{ github.run_id }}

  coverage:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    container:
      image: python:3.11-bookworm
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v5
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: scripts/test --coverage
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: branch-coverage
          path: build/coverage
