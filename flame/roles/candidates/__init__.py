"""The clients that a selector can choose from, and asking them for their losses."""
