"""The write-ahead log. The entry point is `wal.Wal`; README.md specifies the format."""
