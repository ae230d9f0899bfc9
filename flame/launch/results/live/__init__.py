"""Live logging: passes the evaluations of a run to callbacks while it goes on."""
