"""The cache benchmark: `write_rate` measures the cost of eviction, and `hit_rate` its quality."""
