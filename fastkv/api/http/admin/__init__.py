"""The routes for the cluster's state, its members and diagnosis."""
