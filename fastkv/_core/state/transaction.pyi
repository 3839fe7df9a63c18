"""Transaction execution for `apply`. This module has no Python interface."""
