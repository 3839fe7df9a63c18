"""Message types and thin codecs for the client and peer protocols, which docs/protocol.md specifies."""
