"""The server side of the binary protocol; see docs/protocol.md."""
