# The tests run as root in Debian 12, the system of the package. The usual ones also run in Debian 13,
# with libfuse 3.17. They mount file systems, so the containers are privileged, and
# /tmp is a volume rather than an overlay. All jobs of a run check out the same commit.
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

env:
  PYTHON: /usr/local/bin/python3

jobs:
  static:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      image: python:3.15-bookworm
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests compare with earlier releases
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: scripts/test --static

  usual:
    if: github.event_name != 'schedule'
    strategy:
      fail-fast: false
      matrix:
        part: [1, 2, 3, 4]
        system: [3.15-bookworm, 3.15-trixie]
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      image: python:${{ matrix.system }}
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests compare with earlier releases
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: scripts/test --part ${{ matrix.part }}/4

  all:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix:
        part: [1, 2, 3, 4]
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      image: python:3.15-bookworm
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests compare with earlier releases
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: scripts/test --all --part ${{ matrix.part }}/4

  coverage:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    container:
      image: python:3.15-bookworm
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
