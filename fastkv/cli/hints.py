"""The hint for each error code: the `hint:` line after an error, and the `hint` field with `--json`.

Every code is listed so that a test can detect a missing one. The hint is empty if the error message already explains
what to do. docs/failures.md describes each code.
"""

from fastkv.codec import MAX_KEY_BYTES

SAFE_TO_RETRY = "nothing was done, so it is safe to retry"
CHECK_BEFORE_RETRY = "it may have been applied: check with `fastkv get KEY` or `fastkv member list` before retrying"
RAISE_TIMEOUT = "raise --timeout, or check the nodes with `fastkv inspect status`"

HINTS = {
    "ERROR": "",
    # command line
    "FAILED": "",
    "WRONG_USAGE": "see --help for an example; put -- before a key or value that starts with two dashes",
    "KEY_NOT_FOUND": "",
    "ANSWER_LOST": "the write was applied; `fastkv get KEY` shows the current value",
    "NOT_A_NUMBER": "`fastkv get KEY` shows the current value; `fastkv put KEY 0` resets it to a counter",
    # transactions, leases and history
    "WRITTEN_TWICE": "write each key only once; only the then and else branches may write the same key",
    "TRANSACTION_TOO_LARGE": "split it into smaller transactions",
    "TOO_MANY_KEYS": "split the range into parts with longer prefixes",
    "INVALID_TTL": "",
    "LEASE_NOT_FOUND": "`fastkv lease list` shows the existing leases; `fastkv lease grant` creates one",
    "TOO_MANY_LEASES": "free a lease with `fastkv lease revoke`, or give keys their own TTL with `fastkv put --ttl`",
    "OUT_OF_HISTORY": "",
    "COMPACTED": "read the current state instead, or raise the history settings (docs/configuration.md)",
    "FUTURE_REVISION": "check that the revision is from this cluster; `fastkv get KEY --json` shows a key's revision",
    "TOO_MANY_WATCHES": "use another node with --endpoints, or raise limits.watches",
    "WATCH_ENDED": "",
    # configuration and data directories
    "INVALID_CONFIG": "",
    "STORAGE_ERROR": "",
    "WRONG_DIRECTORY": "give the node its own --data-dir, or start it with the directory's node ID and cluster name",
    "DIRECTORY_IN_USE": "stop that process first; only one process can use a data directory at a time",
    "NO_DATA_DIRECTORY": "pass the directory of one node, such as data/cluster/node-1",
    "NOT_READABLE": "",
    "DATA_ELSEWHERE": "",
    "DAMAGED_LOG": "",
    "DAMAGED_STORE": "",
    "NEWER_VERSION": "",
    # backups
    "BAD_BACKUP": "use another backup; `fastkv snapshot status FILE` verifies one",
    "BACKUP_EXISTS": "choose another name",
    "BAD_ARCHIVE": "",
    "RESTORE_REFUSED": "",
    # shards
    "MOVED": "`fastkv shard status` shows which shard has each slot",
    "NO_SLOTS": "to use one shard's backup as an ordinary cluster, run `fastkv shard init --undo`",
    "CROSS_SLOT": "only the part of a key in braces selects its slot, as in {user:7}:cart",
    "SHARDED": "docs/scale-out.md lists what a sharded cluster gives up",
    # import
    "BAD_IMPORT": "",
    "FOLLOW_FAILED": "",
    # requests
    "INVALID_REQUEST": "",
    "INVALID_KEY": f"a key must be 1 to {MAX_KEY_BYTES} bytes long, and may contain any bytes",
    "INVALID_DATABASE": "check --db and FASTKV_DB, or raise limits.databases on every node (docs/configuration.md)",
    "WRONG_TYPE": "use a Redis client for this key, or make it a string with `fastkv put --replace-type`",
    "LEASE_EXISTS": "choose another lease ID, or let the cluster choose one",
    "KEY_REQUIRED": "create the key first, or give both its value and its lease",
    "TOO_LARGE": "split the request, or raise limits.client_frame_bytes on every node",
    "KEY_TOO_LARGE": "use a shorter key, such as a hash of the long one; this limit cannot be changed",
    "VALUE_TOO_LARGE": "split the value across keys, or raise limits.value_bytes on every node (docs/configuration.md)",
    "UNSUPPORTED": "`fastkv cluster status` shows each node's release; compare it with `fastkv version`",
    "UNAUTHENTICATED": "set FASTKV_USER=NAME to be prompted for a password, or set FASTKV_ACCESS_TOKEN",
    "TLS_REQUIRED": "",
    "PERMISSION_DENIED": "`fastkv role list` shows each role's permissions, and `fastkv user list` each user's roles",
    # certificates, membership and conflicts
    "CERTIFICATE_EXISTS": "",
    "NO_AUTHORITY": "",
    "BAD_CERTIFICATE": "",
    "WRONG_CLUSTER": "--endpoints points to another cluster; `fastkv cluster status` shows its nodes",
    "PRECONDITION_FAILED": "nothing was changed; read the key again before retrying",
    "CHANGE_REFUSED": "",
    "LOCK_LOST": "stop the work that the lock protects, and reacquire it; a longer TTL survives longer pauses",
    "REMOVED": "start it with an empty data directory and --join, and add it with `fastkv member add`",
    "WRONG_DISK": "replace the member with `fastkv member replace` (docs/operations.md)",
    "WRONG_ADDRESS": "stop the other node with that ID, or record the new address with `fastkv member update`",
    "SESSION_EXPIRED": CHECK_BEFORE_RETRY,
    "PARTLY_DONE": "the error lists the writes that failed or have an unknown outcome; check them before retrying",
    # not done
    "NOT_DONE": SAFE_TO_RETRY,
    "NO_LEADER": (
        "a majority of the nodes must be up; check with `fastkv cluster status`. Select other nodes with --endpoints "
        "or FASTKV_ENDPOINTS, or start a local cluster with `fastkv cluster up --detach`"
    ),
    "OVERLOADED": f"{SAFE_TO_RETRY} after a short delay, with fewer concurrent requests",
    "NO_SPACE": "delete data or free up disk space; the node then accepts writes again automatically",
    "QUOTA_EXCEEDED": "see what is full with `fastkv quota list`",
    "CORRUPT_STATE": "use another node, and replace the corrupt one (docs/operations.md)",
    "TIMEOUT": f"{SAFE_TO_RETRY}; {RAISE_TIMEOUT}",
    "CURSOR_EXPIRED": "restart the scan; limits.snapshot_ttl_s sets how long a scan may pause",
    "CLIENT_CLOSED": "",
    # outcome unknown
    "OUTCOME_UNKNOWN": CHECK_BEFORE_RETRY,
    "PROTOCOL_ERROR": "check that this is a fastkv node's binary protocol port (9001, …), not HTTP (8081, …)",
    # local clusters
    "CANNOT_START": "",
    "BAD_RECORD": "",
}


def hint_for(code: str) -> str:
    """Return the hint for an error code, or an empty string if it has none."""
    return HINTS.get(code, "")
