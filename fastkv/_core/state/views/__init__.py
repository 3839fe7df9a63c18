"""Reads of many keys that stay consistent while writes continue."""
