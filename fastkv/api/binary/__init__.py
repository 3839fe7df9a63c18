"""The binary protocol on the raw-TCP port: docs/protocol.md."""
