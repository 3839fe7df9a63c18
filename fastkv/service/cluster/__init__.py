"""What a node asks of the other members and sites, outside the log."""
