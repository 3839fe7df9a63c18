"""Reads and writes the elements of lists, hashes, sets, sorted sets and streams."""
