"""The replicated state: the keyspace, leases, sessions, history and the state hash, plus LMDB page access."""
