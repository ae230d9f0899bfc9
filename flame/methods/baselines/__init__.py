"""The relatives of FedAvg and their references, one to a file."""
