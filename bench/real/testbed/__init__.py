"""Real runs on testbeds of network namespaces, and their forecasts."""
