"""Backup files, the log archive, and the origin of a restored directory."""
