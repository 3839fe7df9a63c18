"""Networking shared by clients and nodes: DNS resolution, connection racing, TLS and listening."""
