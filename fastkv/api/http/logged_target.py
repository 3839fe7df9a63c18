"""Describes a request's target for the slow log, without the credentials that a client may have put into it."""

from __future__ import annotations

import re
from itertools import chain

from fastkv.api.http import diagnosis, elements, kv, scan, watch
from fastkv.redaction import HIDDEN, redact

MAX_TARGET_BYTES = 256
MAX_EXAMINED_BYTES = 4 * MAX_TARGET_BYTES
"""More than is shown, because a secret is recognised by its whole form."""
KNOWN_PARAMS = frozenset(chain(
    kv.READ_PARAMS, kv.PUT_PARAMS, kv.POST_PARAMS, scan.LIST_PARAMS, watch.WATCH_PARAMS, elements.PARAMS, ["first"],
    *diagnosis.PARAMS.values(),
))  # fmt: skip
_PARAM = re.compile(r"(?=[^?&;#])([^?&;#=]*)[^?&;#]*")
"""Also after a mistyped separator, as in `?db=1?auth=…`."""


def logged_target(path: bytes, query: bytes) -> bytes:
    """Return the start of a target. Hide unknown parameters with their names, since a bare token looks like a name."""
    shown = redact(path[:MAX_EXAMINED_BYTES].decode("latin-1"))
    if query:
        params = "?" + query[:MAX_EXAMINED_BYTES].decode("latin-1")
        shown += _PARAM.sub(lambda param: redact(param[0]) if param[1] in KNOWN_PARAMS else HIDDEN, params)
    return shown[:MAX_TARGET_BYTES].encode("latin-1")
