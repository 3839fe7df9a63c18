"""Commands that only nodes send. They are not in the command table."""
