# Calls .ci/run; CONTRIBUTING.md describes its forms.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    if: github.event_name == 'pull_request' || github.event_name == 'push' && github.ref_type == 'branch'
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container:
      # The script installs Debian's packages, and the campaign needs root for network namespaces and cgroups.
      image: golang:1.26-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # for the base of a pull request, and the releases that TestRoll builds
          persist-credentials: false
      - name: Let git use the clone, which another user owns
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/cache@v4
        with:
          path: |
            /go/pkg/mod
            ~/.cache
          key: go-${{ hashFiles('go.sum', '.ci/steps') }}
          restore-keys: go-
      - name: Check a change to main
        if: github.event_name == 'push'
        run: .ci/run
      - name: Check a pull request
        if: github.event_name == 'pull_request'
        env:
          BASE: ${{ github.event.pull_request.base.sha }}
        run: .ci/run since "$BASE"

  release:
    if: github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    # The strict campaign needs an idle Debian machine with root and cgroups v1, so it can't use a hosted runner.
    runs-on: [self-hosted, linux]
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          cache: false
      - run: .ci/run all
