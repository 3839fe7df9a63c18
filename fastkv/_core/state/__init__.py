"""The replicated state. `apply` changes it, through `keyspace`, `transaction`, `effects`, `leases` and `sessions`."""
