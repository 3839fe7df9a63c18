"""The plainest commands of Redis, for the compiled connection: nothing here is for Python."""
