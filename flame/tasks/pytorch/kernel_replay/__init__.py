"""Training passes that are recorded once, and then replayed.

That needs one of flame's methods or an algorithm with the default `fit`, and a float32 model on the
CPU without batch norm or an unfused `Conv2d`. Inputs and labels must be one tensor each, in memory
and without `augment`. The loss must use all trainable parameters, no branch or shape may depend on
values, and constants must be buffers. Recordings aren't used under a debugger, or by `flame
replay`.
"""
