"""The load generator of the benchmarks: what is asked, when, and how long the answers took."""
