#!/usr/bin/env bash
# Sets up another Python with conda-forge's CPU torch in FOLDER/env: python.sh FOLDER CHECKOUT VERSION
set -euo pipefail
[ -e "$1/env" ] || micromamba create -q -y -p "$1/env" --override-channels -c conda-forge \
    "python=$3" pytorch-cpu pip
grep -vE '^(torch|numpy|sympy|mpmath|setuptools)==' "$2/constraints.txt" > "$1/constraints.txt"
uv pip install -q --python "$1/env/bin/python" -c "$1/constraints.txt" \
    -r "$2/pyproject.toml" -r "$2/bench/platforms/for_tests.txt"
