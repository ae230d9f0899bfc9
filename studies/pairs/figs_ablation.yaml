# The published 2 x 2 of FluxTune, R1 to R4: the plateau rule and gradient-aware rates, each off and on.
# Made for `flame run pairs-toy --mode sim`; for a paper, give the experiment and the target of the paper.

runs: ../../runs
target: 0.6

arms:
  fluxtune_r1: {run_set: pairs-toy}
  fluxtune_r2: {run_set: pairs-toy}
  fluxtune_r3: {run_set: pairs-toy}
  fluxtune: {run_set: pairs-toy}

looks:                                       # one ramp, from light (neither) to dark (both)
  fluxtune_r1: {colour: "#9ecae1"}
  fluxtune_r2: {colour: "#4292c6"}
  fluxtune_r3: {colour: "#2171b5"}
  fluxtune: {name: R4, colour: "#08306b"}

figures:
  ablation-accuracy: {family: ablation, parts: [plateau, grad_aware]}
  ablation-passes: {family: ablation, parts: [plateau, grad_aware], measure: passes}
  ablation-curves: {family: learning, x: passes}
