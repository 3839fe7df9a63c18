"""Authenticates an HTTP request by its client certificate or its `Authorization` header."""

from collections.abc import Callable
from functools import partial

from fastkv._core.frontend.denials import admin_denied
from fastkv.api.http.connection.rate_limits import within_limits
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import RETRY_AFTER, HttpError
from fastkv.net.peer_address import is_operator
from fastkv.service.access.authentication import RETRYABLE_FAILURES
from fastkv.service.access.principal import Caller

REQUIRED_PERMISSIONS = {b"/metrics": "status", b"/cluster/overview": "status", b"/cluster/log": "log"}
"""The permission required for each path that does not access keys."""
AUTH_CHALLENGE = b'WWW-Authenticate: Basic realm="fastkv", charset="UTF-8"\r\n'
"""Makes a browser prompt for a user name and password."""
CONSOLE_HEADER = b"x-fastkv-console"
"""Marks the requests of the console, which has its own form for the password."""


def challenge_for(request: Request) -> bytes:
    """Return the header of a 401 response. A browser does not prompt for the scheme Bearer."""
    return b'WWW-Authenticate: Bearer realm="fastkv"\r\n' if CONSOLE_HEADER in request.headers else AUTH_CHALLENGE


def authenticate(context: Context, request: Request, handler: Callable[[Context, Request], None]) -> None:
    """Authenticate and authorize a request, then call its handler. Respond with an error if either check fails."""
    certificate_name = request.caller.name

    def on_result(caller: Caller | None, reason: str) -> None:
        request.is_barrier = False
        try:
            if caller is None:
                if reason in RETRYABLE_FAILURES:
                    raise HttpError(503, RETRYABLE_FAILURES[reason].name, reason, headers=RETRY_AFTER)
                raise HttpError(401, "UNAUTHENTICATED", reason, headers=challenge_for(request))
            if caller.rate_limiter is None:
                _authorize(context, request, handler, caller)
            else:
                within_limits(caller.rate_limiter, request, partial(_authorize, context, request, handler, caller))
        except HttpError as error:
            request.fail(error)
        except Exception:
            request.fail_internal()

    if context.service.config.tls.verify_clients and not certificate_name:
        raise HttpError(401, "UNAUTHENTICATED", "client certificate required")
    credentials = request.headers.get(b"authorization", b"").decode("latin-1")
    request.is_barrier = True       # its shard is unknown until the password is checked
    operator = partial(is_operator, request.connection.get_extra_info)
    context.service.authenticate(credentials, certificate_name, on_result, is_operator=operator)


def require_permission(path: bytes, caller: Caller) -> None:
    """Raise HttpError unless the caller has the permission that a path requires."""
    if (needed := REQUIRED_PERMISSIONS.get(path)) is not None and not caller.has_permission(needed):
        raise HttpError(403, "PERMISSION_DENIED", admin_denied(caller, needed).decode())


def _authorize(context: Context, request: Request, handler: Callable[[Context, Request], None], caller: Caller) -> None:
    require_permission(request.path, caller)
    request.caller = caller
    handler(context, request)
