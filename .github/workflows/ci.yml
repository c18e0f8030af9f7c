# Checks each change to main and each pull request; CONTRIBUTING.md describes the forms of .ci/run.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    uses: ./.github/workflows/run.yml
    with:
      arguments: ${{ github.event_name == 'pull_request' && format('since {0}', github.event.pull_request.base.sha) || '' }}
