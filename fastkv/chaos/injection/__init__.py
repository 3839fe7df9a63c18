"""The faults, and the networks that can suffer them."""
