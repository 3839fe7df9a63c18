"""The commands that a session executes itself. The engine has those on keys."""
