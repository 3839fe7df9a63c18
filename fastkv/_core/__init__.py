"""The compiled leaf: what runs once for each operation. Imports nothing from the rest of fastkv.

    frontend/    connections, frames, the batches that requests join, and answers
    log/     entries and batches, AppendEntries, records on disk, and the thread that writes them
    state/   keys and their records, transactions, leases, the last changes and deletions, sessions, the state hash, and
             the check of a store's file
    client/  what a client does for each operation: callers' keys and values as bytes, batches of requests, items of
             answers, and their text for people
    load/    the load generator of the benchmarks
    operations: what a client may have done to a key, a row for each
    codes, buffer, cursor, decimal: the numbers of the wire and the log, bytes that grow, and reading within bounds

Each module has a `.pyi` that states its Python face, and what is hard to see through has a page of design in its
`.pxd`. What the formats and the state machine must do stands once more, slow and readable, in `tests/reference/`;
property tests hold the two together.
"""

try:
    from fastkv._core import codes as _codes
except ImportError as missing:
    raise ImportError(
        "fastkv's compiled core is not built for this Python. Build it with "
        "`pip install .` (or, in a checkout, `pip install -e .[dev]` or `python setup.py build_ext --inplace`)."
    ) from missing

del _codes
