"""Past changes, and their delivery to watchers."""
