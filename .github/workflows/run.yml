# Calls .ci/run for the other workflows.
name: Run

on:
  workflow_call:
    inputs:
      arguments:
        description: The arguments of .ci/run
        type: string

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    container:
      # The script installs Debian's packages, and the campaign needs root for network namespaces.
      image: golang:1.27-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # for the base of a pull request, and the releases that TestRoll builds
          persist-credentials: false
      - name: Let git use the clone, which another user owns
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/cache@v4
        with:
          path: |
            /go/pkg/mod
            ~/.cache
          key: go-${{ hashFiles('go.sum', '.ci/steps') }}
          restore-keys: go-
      - env:
          ARGUMENTS: ${{ inputs.arguments }}
        run: echo "$ARGUMENTS" | xargs .ci/run
