"""Durable storage: the write-ahead log, the LMDB store, its PostgreSQL mirror, backups and the data directory."""
