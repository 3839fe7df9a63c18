"""The state machine's store in an LMDB file. The entry point is `store.LmdbStore`."""
