"""Executes Raft's work: messages, log writes, applying entries, and snapshots."""
