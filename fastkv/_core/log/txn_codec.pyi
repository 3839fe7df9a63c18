"""The inside of transactions, for the other compiled modules: nothing here is for Python."""
