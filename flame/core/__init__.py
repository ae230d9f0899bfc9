"""Types shared by real and simulated runs: time, events, effects, messages. Standard library only.

What goes into a journal has no `slots`, because orjson would take twice as long to write it.
"""
