"""Coordination recipes built from leases, transactions and watches: locks, elections, barriers, queues and caches.

`lease` renews a lease and tracks how long it can be relied on. `lease_holder` is the base of everything held through
such a lease: a `lock` or an item of a `queue`. `factory` has the `AsyncClient` methods that create recipes, and
`blocking` has those of `Client`.

The server knows nothing of recipes. They are ordinary keys under `fastkv/`, which any client with permission can read,
watch and delete.
"""
