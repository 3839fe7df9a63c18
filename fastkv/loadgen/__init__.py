"""The Python half of the load generator of `fastkv bench`: it opens the connections."""
