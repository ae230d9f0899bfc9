"""The driver of simulations, and what it shares with that of real runs (`flame.real`)."""
