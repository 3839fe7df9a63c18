"""How commands are called in the metrics.

The plainest ones are requests like any other, and counted as these: `get`, `put`, `delete`, `incr`, `ping`, and `txn`
for MSET. All others have their own names, such as `redis_mget`.
"""

from __future__ import annotations

from fastkv.api.redis.dispatch import COMMANDS
from fastkv.service.request_metrics import OTHER

OPS = {name: f"redis_{name.decode()}" for name in COMMANDS if b"|" not in name}
"""The names by the commands: a small fixed set, whatever clients send."""
READ_OPS = frozenset(op for name, op in OPS.items() if COMMANDS[name].reads and not COMMANDS[name].writes)
WRITE_OPS = frozenset(op for name, op in OPS.items() if COMMANDS[name].writes or name == b"exec")


def op_of(command: bytes) -> str:
    """The name for a command as a client has written it."""
    return OPS.get(command.lower(), OTHER)
