"""Serves `/console`, a web page that shows the cluster and its keys.

The files in `static/` are read once and served unchanged. The page sends requests only to the node that
serves it. The response headers enforce this: the browser loads nothing from other origins, runs only these scripts,
never turns text into markup, and does not show the page in another site's frame.
"""

import gzip
from pathlib import Path
from typing import NamedTuple, cast

from fastkv._core.key_set import EVERY_DB
from fastkv._core.log.command import prefix_end
from fastkv.api.http.browser.elements import json_fields
from fastkv.api.http.params import Params
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import NO_STORE, HttpError
from fastkv.kv.auth import CHANNELS, Range
from fastkv.service.access.principal import Caller

DIRECTORY = Path(__file__).parents[1] / "static"
TYPES = {
    ".html": b"text/html; charset=utf-8",
    ".css": b"text/css; charset=utf-8",
    ".js": b"text/javascript; charset=utf-8",
    ".svg": b"image/svg+xml",
}
PAGE = "index.html"
MAX_READABLE = 50

HEADERS = (
    b"Content-Security-Policy: default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    b"connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    b"trusted-types 'none'; require-trusted-types-for 'script'\r\n"
    b"X-Content-Type-Options: nosniff\r\n"
    b"X-Frame-Options: DENY\r\n"
    b"Referrer-Policy: no-referrer\r\n"
    b"Cross-Origin-Opener-Policy: same-origin\r\n"
    b"Cross-Origin-Resource-Policy: same-origin\r\n"
    b"Vary: Accept-Encoding\r\n"
    + NO_STORE
)
"""Includes no-store so that, after an upgrade, a browser cannot run one version's script in another version's page."""


class StaticFile(NamedTuple):
    """A static file: its content type and its content, uncompressed and gzipped."""

    content_type: bytes
    content: bytes
    gzipped: bytes


def _compress(content_type: bytes, content: bytes) -> StaticFile:
    return StaticFile(content_type, content, gzip.compress(content, mtime=0))


def _load_files() -> dict[bytes, StaticFile]:
    files = {}
    for path in sorted(DIRECTORY.iterdir()):
        route = "/console" if path.name == PAGE else f"/console/{path.name}"
        files[route.encode()] = _compress(TYPES[path.suffix], path.read_bytes())
    return files


FILES = _load_files()
"""The static files by URL path."""
_IN_DIRECTORY = _compress(TYPES[".html"], FILES[b"/console"].content.replace(b'="console/', b'="'))
BY_PATH: dict[bytes, StaticFile] = FILES | {b"/console/": _IN_DIRECTORY}
"""Adds the page with links relative to `/console/`. A redirect would loop behind a proxy that appends the slash."""


def require_enabled(context: Context) -> None:
    """Raise HttpError if the configuration disables the console."""
    if not context.service.config.console.enabled:
        raise HttpError(404, "NOT_FOUND", "the console is disabled: console.enabled is false")


def session(context: Context, request: Request) -> None:
    """Handle `GET /console/session`: return what the page needs to start, which requires no permission."""
    Params(request.query, ())
    require_enabled(context)
    service, caller = context.service, request.caller
    fields = "name", "state", "leader", "slots"
    shards = [{name: shard[name] for name in fields} for shard in service.shards.summarize()]
    body = {
        "user": caller.name,
        "may_see_status": caller.has_permission("status"),
        "readable": None if caller.may_read_everything else _readable(caller),
        "console_writes": service.config.console.writes,
        "database_limit": context.limits.databases,
        "cluster": service.config.cluster.name,
        "shards": shards,
    }
    request.respond_json(200, body, headers=NO_STORE)


def _readable(caller: Caller) -> list[dict[str, object]]:
    """Return the first of the prefixes and single keys that a user may read. `db` is None for all databases."""
    found: list[dict[str, object]] = []
    for start, end, *rest in cast("tuple[Range, ...]", caller.read_ranges or ())[:MAX_READABLE]:
        db = rest[0] if rest else 0
        if db == CHANNELS:
            continue
        if end == prefix_end(start):
            found.append({"db": None if db == EVERY_DB else db, **json_fields(prefix=start)})
        elif end == start + b"\0":
            found.append({"db": None if db == EVERY_DB else db, **json_fields(key=start)})
    return found


def page(context: Context, request: Request) -> None:
    """Handle `GET /console` and its static files."""
    Params(request.query, ("db",))      # the page reads it
    require_enabled(context)
    content_type, content, gzipped = BY_PATH[request.path]
    headers = HEADERS
    if _accepts_gzip(request.headers.get(b"accept-encoding", b"")):
        content = gzipped
        headers += b"Content-Encoding: gzip\r\n"
    request.respond(200, content, content_type=content_type, headers=headers)


def _accepts_gzip(accepted: bytes) -> bool:
    """Return whether `Accept-Encoding` lists gzip. A gzip entry with a q-value is ignored."""
    return b"gzip" in (coding.strip() for coding in accepted.lower().split(b","))
