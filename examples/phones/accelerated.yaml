# The classes of `small_phones` at eight times their speed. They stand for phones whose accelerator
# runs only forward passes, so the study gives them only to the methods without backpropagation.
like: raspberry_pi_5
watts: {computing: 4.0, sending: 1.5, receiving: 1.0, waiting: 0.3}
devices:
  - {name: phone_0.5gb_8x, share: 14, speed: 0.432, memory_gb: 0.25}
  - {name: phone_1gb_slow_8x, share: 23.5, speed: 0.6, memory_gb: 0.5}
  - {name: phone_1gb_fast_8x, share: 23.5, speed: 0.832, memory_gb: 0.5}
  - {name: phone_2gb_8x, share: 18, speed: 1.008, memory_gb: 1.0}
sources:
  speed: "assumed: eight times that of `small_phones`"
  share, memory_gb, watts: those of `small_phones`. That an accelerator draws no more is assumed
