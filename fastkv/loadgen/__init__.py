"""The Python half of the load generator behind `fastkv bench`: it opens the connections."""
