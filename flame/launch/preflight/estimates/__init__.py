"""The time, memory and disk that runs will need."""
