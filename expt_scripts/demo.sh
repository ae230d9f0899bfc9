#!/usr/bin/env bash
# `make demo`: a simulation and a real run, their comparison, the costs, and the learning curves.
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="$PWD/.venv/bin:$PATH"

echo "Ten clients learn to sort Reuters news by topic, on top of the language model MiniLM."
echo "Their algorithm, FwdLLM, needs no backpropagation. flame simulates it on Raspberry Pis,"
echo "runs it for real in separate processes, and compares the two runs."
echo
# Without --no-wait, the real clients would also take as long as a Raspberry Pi does.
flame run demo --runs runs/demo --mode both --workers 2 --no-wait --yes
echo
echo "What an accuracy of 0.75 costs on the Raspberry Pis, and the learning curves:"
flame plot --runs runs/demo --target 0.75 --metrics score,time,traffic,memory,energy \
    --out runs/learning_curve
flame portal save runs/demo --out runs/demo.html
