"""Describes a request's target for the slow log, without the credentials that a client may have put into it."""

import re
from itertools import chain
from urllib.parse import unquote_to_bytes

from fastkv.api.http.admin import diagnosis
from fastkv.api.http.browser import elements, tree
from fastkv.api.http.keys import kv, scan, watch
from fastkv.service.diagnostics.fields import Json
from fastkv.service.diagnostics.slow_log import logged_key
from fastkv.support.redaction import HIDDEN, redact

MAX_TARGET_BYTES = 256
MAX_EXAMINED_BYTES = 4 * MAX_TARGET_BYTES
"""More than is shown, because a secret is recognised by its whole form."""
KNOWN_PARAMS = frozenset(chain(
    kv.READ_PARAMS, kv.PUT_PARAMS, kv.POST_PARAMS, scan.LIST_PARAMS, watch.WATCH_PARAMS, elements.PARAMS, ["first"],
    tree.PARAMS, *diagnosis.PARAMS.values(),
))  # fmt: skip
_PARAM = re.compile(r"(?=[^?&;#])([^?&;#=]*)[^?&;#]*")
"""Also after a mistyped separator, as in `?db=1?auth=…`."""
_KEY_TARGET = re.compile(rb"/(?:kv|elements|groups)/((?:%[0-9A-Fa-f]{2}|[^%?])+)(\?)?")
_DB = re.compile(rb"(?:^|&)db=0*(\d{1,3})")


def logged_target(path: bytes, query: bytes) -> bytes:
    """Return the start of a target. Hide unknown parameters with their names, since a bare token looks like a name."""
    shown = redact(path[:MAX_EXAMINED_BYTES].decode("latin-1"))
    if query:
        params = "?" + query[:MAX_EXAMINED_BYTES].decode("latin-1")
        shown += _PARAM.sub(lambda param: redact(param[0]) if param[1] in KNOWN_PARAMS else HIDDEN, params)
    return shown[:MAX_TARGET_BYTES].encode("latin-1")


def keys_of_target(target: bytes, query: bytes) -> Json:
    """Return the fields `db` and `keys` of the slow log for a result of `logged_target`, if it names a key.

    The database is taken from the whole `query`, because the target may have been shortened.
    """
    if (found := _KEY_TARGET.match(target)) is None:
        return {}
    (path, has_query), db = found.groups(), _DB.search(query)
    visible, hidden, _ = path.partition(HIDDEN.encode())
    is_prefix = bool(hidden) or (not has_query and len(target) == MAX_TARGET_BYTES)
    return {"db": int(db[1]) if db else 0, "keys": [logged_key(unquote_to_bytes(visible), is_prefix=is_prefix)]}
