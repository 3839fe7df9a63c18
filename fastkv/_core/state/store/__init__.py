"""Direct access to the pages of the store's LMDB file."""
