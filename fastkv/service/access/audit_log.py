"""The audit log (logger `fastkv.audit`): the user, request and outcome of each administrative change."""

import logging
from collections.abc import Callable, Mapping
from typing import Any

from fastkv._core.codes import Status
from fastkv.service.access.principal import Caller

log = logging.getLogger("fastkv.audit")

Deliver = Callable[[int, dict[str, Any]], None]
SECRET_FIELDS = frozenset({"password", "sha256"})


def _without_secrets(value: Any) -> Any:
    if isinstance(value, Mapping):
        if value.get("remove") == "token" and isinstance(token := value.get("name"), str):
            value = {**value, "name": token.partition(".")[0]}      # in case the whole token was passed
        return {name: _without_secrets(each) for name, each in value.items() if name not in SECRET_FIELDS}
    return list(map(_without_secrets, value)) if isinstance(value, list) else value


def audited(caller: Caller, request: Mapping[str, Any], deliver: Deliver) -> Deliver:
    """Wrap `deliver` so that it also logs the request and its outcome."""
    summary = ", ".join(f"{name}={value!r}" for name, value in _without_secrets(request).items())

    def log_and_deliver(status: int, response: dict[str, Any]) -> None:
        outcome = Status(status).name
        log.info("%s requested %s: %s", caller.name or "anonymous", summary, outcome, extra={"caller": caller.name})
        deliver(status, response)

    return log_and_deliver
