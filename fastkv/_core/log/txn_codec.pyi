"""Transaction parsing, used by other compiled modules. There is no Python interface."""
