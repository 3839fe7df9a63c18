"""The compiled front end: connections, protocol parsing, request batching and replies."""
