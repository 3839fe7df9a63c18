"""A client's connection, from its bytes to the batches of requests."""
