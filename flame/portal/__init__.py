"""The portal: a view into runs, live or finished (docs/results.md#the-portal)."""
