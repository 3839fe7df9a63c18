"""Shows a run and its verdict."""
