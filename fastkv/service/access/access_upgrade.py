"""Writes into the users' document what protocol version 12 records: implied channels, and `auth.enabled`.

Every change of users does that; see `node.cluster.auth_changes`. If none comes, the leader submits an empty one.
"""

import asyncio
import logging
from functools import partial
from typing import Any

from fastkv._core.codes import Status
from fastkv.config.settings import AuthSettings
from fastkv.node import NodeState
from fastkv.node.requests.auth_guard import AuthGuard
from fastkv.service.access.authentication import Authenticator
from fastkv.service.access.principal import UNRESTRICTED
from fastkv.service.shards.local import LocalShard
from fastkv.service.shards.service import ShardService
from fastkv.service.shards.users import SharedUsers
from fastkv.wire.shards import ACTIVE

log = logging.getLogger(__name__)

RETRY_S = 0.2


class AccessUpgrade:
    """Polls while this node leads and the document is outdated."""

    def __init__(
        self, settings: AuthSettings, node: NodeState, guard: AuthGuard, authenticator: Authenticator,
        shards: ShardService, local: LocalShard, users: SharedUsers,
    ) -> None:  # fmt: skip
        self._settings, self._node, self._guard, self._authenticator = settings, node, guard, authenticator
        self._shards, self._local, self._users = shards, local, users
        self._timer: asyncio.TimerHandle | None = None
        authenticator.on_reloaded.append(self.check_soon)

    @property
    def _is_due(self) -> bool:
        access = self._authenticator.access
        lacks_channels = bool(access.roles) and not access.has_explicit_channels
        lacks_setting = bool(access.users and self._settings.enabled) and not access.is_secured
        return (lacks_channels or lacks_setting) and self._guard.is_leader

    @property
    def _is_possible(self) -> bool:
        """A standby must keep its source's state, and a restored shard gets the document of the others."""
        local, others = self._local, self._users.common_capabilities
        is_supported = self._node.capabilities.explicit_access and others.explicit_access
        return is_supported and self._guard.is_settled and (local.slots is None or local.role == ACTIVE)

    def check_soon(self) -> None:
        """Start polling if it is necessary. Call this when the node becomes the leader."""
        if self._timer is None and self._is_due:
            self._timer = asyncio.get_running_loop().call_later(RETRY_S, self._check)

    def _check(self) -> None:
        self._timer = None
        if self._is_due and self._is_possible:
            submit = partial(self._authenticator.admin, UNRESTRICTED)
            self._shards.change_users({"do": "rules", "changes": []}, submit, _log_result)
        self.check_soon()

    def close(self) -> None:
        """Stop polling."""
        if self._timer is not None:
            self._timer.cancel()


def _log_result(status: int, response: dict[str, Any]) -> None:
    if status == Status.OK:
        log.info("upgraded the stored users and roles")
    else:
        log.debug("retrying the upgrade of the stored users and roles: %s", response.get("error"))
