"""The service layer between the client-facing APIs and the node: requests, authentication and rate limits."""
