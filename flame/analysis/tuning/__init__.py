"""The results of sweeps and grids, and the choice of the best settings among them."""
