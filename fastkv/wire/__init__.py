"""Message types and thin codecs for the client protocol (docs/protocol.md) and the peer protocol (README.md)."""
