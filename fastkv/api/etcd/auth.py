"""Logins with fastkv's users, and the authentication of calls over gRPC and the JSON gateway."""

import time
from collections.abc import Callable
from typing import Any

from fastkv._core.codes import Status
from fastkv._core.frontend.acl import Grants
from fastkv._core.grpc.call import Call, Code, Handler
from fastkv.api.etcd import errors
from fastkv.api.etcd.context import Context, PythonHandler
from fastkv.api.etcd.schema import METHODS, pb
from fastkv.net.certificates import common_name
from fastkv.net.peer_address import is_operator, network_of
from fastkv.service.access import logins
from fastkv.service.access.authentication import RETRYABLE_FAILURES, AuthCallback
from fastkv.service.access.principal import ANONYMOUS, UNRESTRICTED, Caller
from fastkv.service.node_service import NodeService
from fastkv.wire.credentials import encode_plain

NOT_ENABLED = errors.Error(Code.FAILED_PRECONDITION, "etcdserver: authentication is not enabled")
FAILED = errors.Error(Code.INVALID_ARGUMENT, "etcdserver: authentication failed, invalid user ID or password")
CERTIFICATE_REQUIRED = errors.Error(Code.GRPC_UNAUTHENTICATED, "fastkv: client certificate required")
REVOKED = errors.Error(Code.UNAVAILABLE, "fastkv: the stream's token or user is no longer valid; authenticate again")
"""Ends a stream. With this code, unlike UNAUTHENTICATED, etcd's Go client gets a new token and resumes its watches."""
OLD_REVISION = errors.Error(Code.INVALID_ARGUMENT, "etcdserver: revision of auth store is old")
RECENT_CHANGE_S = 1.0
_REJECTED = {error: Caller("", Grants(), frozenset()) for error in (errors.INVALID_TOKEN, errors.USER_EMPTY)}
REJECTIONS = {caller: error for error, caller in _REJECTED.items()}
"""The callers of Watch streams whose credentials were rejected. As in etcd, each watch is cancelled with the error."""
_WATCH_PATH = METHODS["Watch/Watch"].path.encode()


def error_of(service: NodeService, status: int, message: bytes = b"") -> errors.Error:
    """Return the error for a fastkv status, like `errors.error_of`, but as etcd reports a change of permissions.

    Such a change rejects the waiting requests as OVERLOADED. Both errors mean "not done", but etcd's clients retry only
    after OLD_REVISION.
    """
    is_overloaded = status == Status.OVERLOADED
    if is_overloaded and service.auth_enabled and time.monotonic() - service.authenticator.loaded_at < RECENT_CHANGE_S:
        return OLD_REVISION
    return errors.error_of(status, message)


def default_caller(service: NodeService, get_extra_info: Callable[[str], Any]) -> Caller | None:
    """Return the caller of all calls on a connection, or None if each call must be authenticated."""
    if service.auth_enabled or (service.config.tls.verify_clients and not get_extra_info("peercert")):
        return None
    return UNRESTRICTED


def authenticate(
    service: NodeService, call: Call, token: bytes | None, get_extra_info: Callable[[str], Any],
    on_caller: Callable[[Caller], object],
) -> None:  # fmt: skip
    """Identify a call's caller and pass it to `on_caller`, possibly before returning, or else fail the call.

    `token` is the `token` or `authorization` metadata: a token, or the value of an HTTP `Authorization` header. Without
    it, the common name of the connection's certificate is the user.
    """
    certificate = get_extra_info("peercert")

    def refuse(error: errors.Error) -> None:
        if error in _REJECTED and call.handler is call.endpoint.handlers[_WATCH_PATH]:
            on_caller(_REJECTED[error])
        elif call.admit(ANONYMOUS, service.addresses.of(network_of(get_extra_info))):     # failures count too
            call.finish(*error)

    def on_result(caller: Caller | None, reason: str) -> None:
        if call.is_finished:
            return
        if caller is not None:
            on_caller(caller)
        elif reason in RETRYABLE_FAILURES:
            refuse(errors.error_of(RETRYABLE_FAILURES[reason]))
        else:
            refuse(errors.INVALID_TOKEN if token else errors.PERMISSION_DENIED if certificate else errors.USER_EMPTY)

    if service.config.tls.verify_clients and not certificate:
        refuse(CERTIFICATE_REQUIRED)
    elif call.handler.is_public and service.auth_enabled:
        on_caller(ANONYMOUS)
    else:
        identify(service, token, get_extra_info, on_result)


def identify(
    service: NodeService, token: bytes | None, get_extra_info: Callable[[str], Any], on_result: AuthCallback
) -> None:
    """Check a token or, without one, the connection's certificate; see `NodeService.authenticate`."""
    text, certificate = (token or b"").decode("latin-1"), get_extra_info("peercert")
    credentials = f"Bearer {text}" if text and " " not in text else text
    name = common_name(certificate) if certificate else ""
    service.authenticate(credentials, name, on_result, is_operator=lambda: is_operator(get_extra_info))


def handlers(context: Context) -> dict[str, Handler]:
    """Return the handlers by method."""
    service = context.service

    def log_in(call: Call, request: Any) -> None:
        name, password = request.name, request.password

        def respond(token: str) -> None:
            call.respond(pb.AuthenticateResponse(header=context.header(), token=token).SerializeToString())

        def finish(caller: Caller | None, reason: str) -> None:
            if caller is not None and caller.name == name:
                service.authenticator.issue_login_token(name, password, respond)
            elif reason in RETRYABLE_FAILURES:
                call.fail(RETRYABLE_FAILURES[reason])
            else:
                call.finish(*FAILED)

        def on_token_result(caller: Caller | None, reason: str) -> None:
            if caller is not None and caller.name == name:
                respond(password)
            else:
                check_password()

        def check_password() -> None:
            service.authenticate(encode_plain(name.encode(), password.encode()).decode(), "", finish)

        if not service.auth_enabled:
            call.finish(*NOT_ENABLED)
        elif "." in password and not password.startswith(logins.PREFIX):      # it may be a stored token
            service.authenticate(f"Bearer {password}", "", on_token_result)
        else:
            check_password()

    def log_in_if_enabled(call: Call, request: Any) -> None:
        if service.auth_enabled:
            log_in(call, request)
        else:       # another node may have acknowledged `auth enable`
            context.after_catching_up(log_in)(call, request)

    def status(call: Call, request: Any) -> None:
        response = pb.AuthStatusResponse(
            header=context.header(), enabled=service.auth_enabled,
            authRevision=context.service.table.auth.version,
        )  # fmt: skip
        call.respond(response.SerializeToString())

    return {
        "Auth/Authenticate": PythonHandler("Auth/Authenticate", log_in_if_enabled, is_public=True),
        "Auth/AuthStatus": PythonHandler("Auth/AuthStatus", context.after_catching_up(status)),
    }
