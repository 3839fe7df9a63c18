"""The internal command that records login tokens (`service/logins.py`). It is not in the command table.

    RENEW_LOGINS now logins         `now` is the cluster time in decimal, and `logins` is like the record

The logins are one record in the private key space: `16-byte digest | u64 expiry in cluster time` for each.
"""

from fastkv._core.redis.context cimport Context
from fastkv._core.state.keyspace cimport LOGINS_KEY

from operator import itemgetter
from struct import Struct

RENEW_LOGINS = b"logins:renew"
LOGIN = Struct("<16sQ")
MAX_LOGINS = 10_000
"""Beyond this number, those that expire first are dropped."""


def renew_logins(Context c not None, list arguments not None):
    """Execute RENEW_LOGINS, as `Context.run` does."""
    _, now, renewed = arguments
    now_ms = int(now)
    by_expiry = sorted([*LOGIN.iter_unpack(c.workspace.read(LOGINS_KEY) or b""), *LOGIN.iter_unpack(renewed)],
                       key=itemgetter(1))
    latest = {digest: expiry_ms for digest, expiry_ms in by_expiry if expiry_ms > now_ms}
    kept = sorted(latest.items(), key=itemgetter(1), reverse=True)[:MAX_LOGINS]
    c.workspace.write(LOGINS_KEY, b"".join([LOGIN.pack(*login) for login in kept]))
    c.reply.ok()
    return True
