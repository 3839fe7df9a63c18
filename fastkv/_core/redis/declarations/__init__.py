"""What is known about a command before it runs: its name, flags, keys and slot."""
