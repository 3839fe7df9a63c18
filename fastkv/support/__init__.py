"""Small utilities that any layer may use."""
