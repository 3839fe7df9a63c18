"""Authenticates an HTTP request by its client certificate or its `Authorization` header."""

from __future__ import annotations

from collections.abc import Callable

from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import HttpError
from fastkv.service.principal import Caller

RIGHTS = {b"/metrics": "status", b"/cluster/overview": "status", b"/cluster/log": "log"}
"""The permission required for each path that does not access keys."""
SIGN_IN = b'WWW-Authenticate: Basic realm="fastkv", charset="UTF-8"\r\n'
"""Makes a browser prompt for a user name and password."""


def identify(context: Context, request: Request, handler: Callable[[Context, Request], None]) -> None:
    """Authenticate and authorize a request, then call its handler. Respond with an error if either check fails."""
    certified = request.caller.name

    def known(caller: Caller | None, why: str) -> None:
        try:
            if caller is None:
                raise HttpError(401, "UNAUTHENTICATED", why, headers=SIGN_IN)
            request.count_for(caller.rate_limiter)
            if (needed := RIGHTS.get(request.path)) is not None and not caller.has_permission(needed):
                raise HttpError(403, "PERMISSION_DENIED", f"{caller.name} has no role with the right {needed}")
            request.caller = caller
            handler(context, request)
        except HttpError as error:
            request.fail(error)
        except Exception:
            request.broken()

    if context.service.config.tls.verify_clients and not certified:
        raise HttpError(401, "UNAUTHENTICATED", "this node serves only clients that have a certificate")
    credentials = request.headers.get(b"authorization", b"").decode("latin-1")
    context.service.authenticate(credentials, certified, known, from_here=request.connection.from_here)
