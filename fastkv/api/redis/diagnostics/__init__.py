"""What Redis clients have done: the statistics for INFO, the slow commands, and the feed of MONITOR."""
