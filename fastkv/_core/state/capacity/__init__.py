"""How much each database holds and may hold, and which keys to evict first."""
