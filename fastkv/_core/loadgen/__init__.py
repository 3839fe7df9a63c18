"""The compiled load generator: workloads, request scheduling and latency measurement."""
