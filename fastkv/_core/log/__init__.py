"""Log encodings (commands, entries, batches, AppendEntries, WAL records) and the WAL writer thread."""
