"""The internal command that records login tokens (`service/access/logins.py`). It is not in the command table.

    RENEW_LOGINS now logins group       `now` is the cluster time in decimal, and `logins` is like a record

A record in the private key space has `16-byte digest | u64 expiry in cluster time` for each login, latest first. Each
group, which is one byte, has its own record, so that a login does not rewrite all others. The record without a group
is from before protocol version 11, and is deleted once its logins have expired.

A group's record also has a marker for each password with tokens, in the same form as a login.
"""

from fastkv._core.redis.context cimport Context
from fastkv._core.state.keyspace cimport LOGINS_KEY

from operator import itemgetter
from struct import Struct

RENEW_LOGINS = b"logins:renew"
LOGIN = Struct("<16sQ")


def last_expiry_ms(records):
    """Return the latest expiry in these records, or 0. An expired login stays until its record is written again."""
    return max([LOGIN.unpack_from(record)[1] for record in records if record], default=0)


def renew_logins(Context c not None, list arguments not None):
    """Execute RENEW_LOGINS, as `Context.run` does."""
    now_ms = int(arguments[1])
    group = b"".join(arguments[3:])
    stored = c.workspace.read(LOGINS_KEY + group) or b""
    by_expiry = sorted([*LOGIN.iter_unpack(stored), *LOGIN.iter_unpack(arguments[2])], key=itemgetter(1))
    latest = {digest: expiry_ms for digest, expiry_ms in by_expiry if expiry_ms > now_ms}
    kept = sorted(latest.items(), key=itemgetter(1), reverse=True)
    c.workspace.write(LOGINS_KEY + group, b"".join([LOGIN.pack(*login) for login in kept]))
    if 0 < last_expiry_ms([c.workspace.read(LOGINS_KEY)]) <= now_ms:
        c.workspace.write(LOGINS_KEY, b"")
    c.reply.ok()
    return True
