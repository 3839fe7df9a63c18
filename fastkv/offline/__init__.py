"""Tools for the data of a stopped node (inspect, check, repair and restore), and for backup files."""
