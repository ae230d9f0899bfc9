"""What a run has cost in time, traffic, work and energy, by job and by cycle."""
