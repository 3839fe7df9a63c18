"""The compiled core: code that runs once per operation. Of the rest of fastkv, it imports only `rdb`.

* `frontend`: connections, frame parsing, request batching and replies.
* `log`: entries and batches, AppendEntries, WAL records and the WAL writer thread.
* `state`: the keyspace, transactions, leases, history, sessions, the state hash and LMDB page verification.
* `redis`, `grpc`: the connections and commands of Redis clients, and of etcd clients.
* `client`: the client's per-operation work: encoding keys, values and batches, and decoding and escaping items.
* `loadgen`: the benchmark load generator.
* `operations`: the table of write operations.
* `codes`, `buffer`, `cursor`, `decimal`: protocol constants, a growable buffer, bounds-checked reads, decimal integers.

Each module declares its Python interface in a `.pyi`. Complex modules describe their design in their `.pxd`.
`tests/reference/` has slow, readable reference implementations of the formats and the state machine, and property tests
compare the two.
"""

try:
    from fastkv._core import codes as _codes
except ImportError as missing:
    raise ImportError(
        "fastkv's compiled core is not built for this Python. In a checkout, install it with `pip install .`, or "
        "build it in place with `python setup.py build_ext --inplace`."
    ) from missing

del _codes
