"""The write-ahead log. The entry point is `wal.Wal`; docs/architecture/wal.md specifies the format."""
