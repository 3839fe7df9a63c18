"""Fast-path Redis commands, used by the compiled connection. There is no Python interface."""
