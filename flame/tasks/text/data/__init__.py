"""The rows of a prepared data set that each client has. `flame.data` reads and prepares them."""
