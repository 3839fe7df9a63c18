"""The internal command that changes a quota (`_core/state/capacity/quotas.pyx`). It is not in the command table.

    SET_QUOTA scope bytes policy    the arguments are decimal numbers; an empty one keeps the current setting

The node that sends it has checked the arguments and the user's permission (`service/maintenance.py`).
"""

from fastkv._core.redis.context cimport Context
from fastkv._core.state.capacity.quotas cimport QUOTAS_KEY

from fastkv._core.state.capacity.quotas import decode_quotas, encode_quotas

SET_QUOTA = b"quota:set"


def set_quota(Context c not None, list arguments not None):
    """Execute SET_QUOTA, as `Context.run` does."""
    _, scope, limit, policy = arguments
    settings = decode_quotas(c.workspace.read(QUOTAS_KEY))
    old_limit, old_policy = settings.get(int(scope), (0, 0))
    settings[int(scope)] = int(limit or old_limit), int(policy or old_policy)
    c.workspace.write(QUOTAS_KEY, encode_quotas(settings))
    c.reply.ok()
    return True
