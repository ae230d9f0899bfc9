"""What work costs on a device: time, memory and energy (docs/devices.md).

counts      the operations of a piece of work, by kind
work        the counts of every client's assignments, which `flame.counting` finds before a run
device      what a device pays for these counts
fleet       which client has which device
fitting     prices from measured times of steps
"""
