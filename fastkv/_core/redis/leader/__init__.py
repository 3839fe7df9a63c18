"""What only the leader does: it runs batches, evicts keys, and deletes expired fields and garbage."""
