"""The client-facing protocols: the binary protocol, HTTP and the Redis protocol (RESP)."""
