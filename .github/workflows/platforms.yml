# actionlint accepts this workflow, but it hasn't run yet.
name: platforms

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 4 * * 1"

permissions:
  contents: read

jobs:
  test:
    if: github.event_name != 'schedule'
    strategy:
      fail-fast: false
      matrix:
        system: [ubuntu-latest, windows-latest, macos-latest]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 60
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - name: Install
        run: |
          python -m pip install uv
          uv pip install --system --torch-backend cpu -c constraints.txt -e . -r bench/platforms/for_tests.txt
          flame data prepare r8
      - name: A new project with its gate, and a language model in both worlds
        working-directory: ${{ runner.temp }}
        env:
          FLAME_DATA: ${{ github.workspace }}/data
        run: |
          flame new mine
          cd mine
          flame run mine --yes
          python -m pytest
          flame run quick-pairs --only fluxtune --mode both --no-wait --workers 1 --yes
      - name: Tests
        run: |
          python -m pytest -rs -m 'not slow' tests/launch tests/study tests/store tests/telemetry tests/data tests/user_code tests/system
          make test-core PYTHON=python

  thirds:
    if: github.event_name != 'schedule'
    strategy:
      fail-fast: false
      matrix:
        third: [1, 2, 3]
    runs-on: ubuntu-latest
    timeout-minutes: 90
    env:
      THIRD: ${{ matrix.third }}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - run: |
          sudo apt-get update && sudo apt-get install -y mosquitto
          .ci/run

  newest-libraries:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-latest
    timeout-minutes: 90
    env:
      # The check's own environment gets torch with CUDA, and two of those would fill the disk.
      UV_TORCH_BACKEND: cpu
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - run: |
          sudo apt-get update && sudo apt-get install -y mosquitto
          python -m pip install uv
          uv pip install --system -c constraints.txt -e . -r bench/platforms/for_tests.txt
          flame data prepare r8
          python -m bench.platforms newest-libraries
