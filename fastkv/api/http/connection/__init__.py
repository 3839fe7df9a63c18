"""From a socket to a request that may run: parsing, the host, authentication and limits."""
