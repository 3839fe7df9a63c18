"""`fastkv site`. Each command compares the nodes' statuses with the wanted state, so it can be repeated at any step."""
