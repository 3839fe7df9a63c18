"""The client's compiled per-operation code: request batches, item decoding and escaping for display."""
