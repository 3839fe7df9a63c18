"""The files that an import reads and an export writes."""
