"""The bytes of requests, arguments and replies."""
