"""What a node reports about itself: status, remedies, backups and request counters."""
