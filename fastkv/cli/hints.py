"""The hint for each error code: the `hint:` line after an error, and the `hint` field with `--json`.

Every code is listed so that a test can detect a missing one. The hint is empty if the error message already explains
what to do. docs/failures.md describes each code.
"""

from __future__ import annotations

from fastkv.codec import MAX_KEY_BYTES

SAFE_TO_RETRY = "nothing was done, so trying again is safe"
CHECK_BEFORE_RETRY = "it may have been done: look (`fastkv get KEY`, `fastkv member list`) before you try again"
RAISE_TIMEOUT = "--timeout SECONDS waits longer, and `fastkv inspect status` shows how each node is"

HINTS = {
    "ERROR": "",
    # command line
    "FAILED": "",
    "WRONG_USAGE": "--help shows an example; a key or value that begins with two dashes goes behind a -- of its own",
    "KEY_NOT_FOUND": "",
    "ANSWER_LOST": "the write was done; `fastkv get KEY` shows what is there",
    "NOT_A_NUMBER": "`fastkv get KEY` shows what is there; `fastkv put KEY 0` makes it a counter that begins at 0",
    # transactions, leases and history
    "WRITTEN_TWICE": "write the key once; steps of which only one side is done may write the same key",
    "TRANSACTION_TOO_LARGE": "split it",
    "TOO_MANY_KEYS": "take the range in parts, each with a longer prefix",
    "INVALID_TTL": "",
    "LEASE_NOT_FOUND": "`fastkv lease list` shows those that there are; `fastkv lease grant` makes one",
    "TOO_MANY_LEASES": "`fastkv lease revoke` ends one; a key can also have a time of its own: `fastkv put --ttl`",
    "OUT_OF_HISTORY": "",
    "COMPACTED": "read what is there instead; the history settings say how much is kept (docs/configuration.md)",
    "FUTURE_REVISION": "is that revision of this cluster? `fastkv get KEY --json` shows one",
    "TOO_MANY_WATCHES": "--endpoints names another node; limits.watches says how many one takes",
    "WATCH_ENDED": "",
    # configuration and data directories
    "INVALID_CONFIG": "",
    "STORAGE_ERROR": "",
    "WRONG_DIRECTORY": "give the node its own --data-dir, or start it under the id and cluster that it belongs to",
    "DIRECTORY_IN_USE": "stop that process first; one process has a data directory at a time",
    "NO_DATA_DIRECTORY": "name the directory of one node, such as data/cluster/node-1",
    "NOT_READABLE": "",
    "DATA_ELSEWHERE": "",
    "DAMAGED_LOG": "",
    "DAMAGED_STORE": "",
    "NEWER_VERSION": "",
    # backups
    "BAD_BACKUP": "take another one; `fastkv snapshot status FILE` says of each whether it is whole",
    "BACKUP_EXISTS": "give another name, or --directory, which names each file by its date",
    "BAD_ARCHIVE": "",
    "RESTORE_REFUSED": "",
    # import
    "BAD_IMPORT": "",
    # requests
    "INVALID_REQUEST": "",
    "INVALID_KEY": f"a key has 1 to {MAX_KEY_BYTES} bytes, any bytes",
    "TOO_LARGE": "split what you send, or raise limits.client_frame_bytes on every node",
    "KEY_TOO_LARGE": "use a shorter key, such as a hash of the long one; the limit is the store's and fixed",
    "VALUE_TOO_LARGE": "store it in pieces, or raise limits.value_bytes on every node (docs/configuration.md)",
    "UNSUPPORTED": "`fastkv cluster status` shows the release of each node; compare `fastkv version` here with it",
    "UNAUTHENTICATED": (
        "FASTKV_USER=NAME says who you are, and a terminal asks for the password; programs have FASTKV_ACCESS_TOKEN"
    ),
    "PERMISSION_DENIED": "`fastkv role list` shows what each role may do, `fastkv user list` who has which",
    # certificates, membership and conflicts
    "CERTIFICATE_EXISTS": "",
    "NO_AUTHORITY": "",
    "BAD_CERTIFICATE": "",
    "WRONG_CLUSTER": "--endpoints names a node of another cluster; `fastkv cluster status` shows who answers there",
    "PRECONDITION_FAILED": "nothing was changed; read the key again, and decide on what is there now",
    "CHANGE_REFUSED": "",
    "LOCK_LOST": "stop what only the holder may do, and take the lock again; a longer ttl survives longer pauses",
    "REMOVED": "start it with an empty data directory and --join, and add it with `fastkv member add`",
    "WRONG_DISK": "`fastkv member remove` the old one and `fastkv member add` it anew (docs/operations.md)",
    "WRONG_ADDRESS": "stop the other node of that id, or tell the cluster of a move with `fastkv member update`",
    "SESSION_EXPIRED": CHECK_BEFORE_RETRY,
    "PARTLY_DONE": "the error names what was not done, and what may have been done: look at these before you try again",
    # not done
    "NOT_DONE": SAFE_TO_RETRY,
    "NO_LEADER": (
        "`fastkv cluster status` asks each node; a majority has to be up. --endpoints or FASTKV_ENDPOINTS name other "
        "nodes; `fastkv cluster up --detach` starts a cluster here"
    ),
    "OVERLOADED": f"{SAFE_TO_RETRY}, a little later and with less at a time",
    "NO_SPACE": "free room on that disk; a node that is short of it takes writes again by itself",
    "CORRUPT_STATE": "ask another node, and replace that one (docs/operations.md: A node that must not serve)",
    "TIMEOUT": f"{SAFE_TO_RETRY}; {RAISE_TIMEOUT}",
    "CURSOR_EXPIRED": "start the scan again; limits.snapshot_ttl_s says how long one may pause",
    "CLIENT_CLOSED": "",
    # outcome unknown
    "OUTCOME_UNKNOWN": CHECK_BEFORE_RETRY,
    "PROTOCOL_ERROR": "is that a fastkv node's raw-TCP port (9001, …), and not its HTTP port (8081, …)?",
    # local clusters
    "CANNOT_START": "",
    "BAD_RECORD": "",
}


def hint_for(code: str) -> str:
    """Return the hint for an error code, or an empty string if it has none."""
    return HINTS.get(code, "")
