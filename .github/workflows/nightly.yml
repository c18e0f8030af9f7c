# Runs every step of ".ci/run all", each in a job of its own: every night, by hand, and for a release.
name: Nightly

on:
  schedule:
    - cron: "23 2 * * *"
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Do the step "compose", which the other jobs' container skips
        run: docker compose config --quiet
      - id: list
        run: echo "steps=$(.ci/run list | jq --compact-output --raw-input --null-input '[inputs]')" >>"$GITHUB_OUTPUT"

  step:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.steps) }}
    uses: ./.github/workflows/run.yml
    with:
      arguments: ${{ matrix.step }}
