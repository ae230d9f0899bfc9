"""Local steps as CUDA graphs, for several clients at once.

A small step takes Python longer than it takes a GPU. So it is captured once for each form of batch,
and then launched as a whole. The kernels are those of the usual step, and so are the bits. Each
client trains a replica of the model on a stream of its own, and the host goes on with the next job.

That needs one of flame's methods or an algorithm with the default `fit`, trainable weights in
float32, and a model and loss whose Python may be left out (`kernel_replay.pure_torch_check`). The
step must not read values on the host, and torch must have deterministic kernels for it. An RNN may
have no dropout, and no tensor may be sparse. `flame.methods.steps.gpu_steps` names the optimizers.
"""
