"""The ways to speak with a node from outside: HTTP, and the binary protocol on the raw-TCP port."""
