"""The routes for keys, transactions, leases and watches."""
