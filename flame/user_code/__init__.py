"""The user's code that a condition runs: found, digested, copied, and run from that copy."""
