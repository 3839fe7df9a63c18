"""The administrative requests about space: listing and changing quotas, and defragmenting this node's store.

| request | response |
|---|---|
| `{"do": "quotas"}` | `describe_quotas` |
| `{"do": "quota", "db", "bytes", "policy"}` | the same, after the change; without `db`, the cluster's quota is set |
| `{"do": "defrag"}` | `Defragmented`, with the node's ID |
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import Any, TypedDict

from fastkv._core.codes import Status
from fastkv._core.frontend.replies import status_message
from fastkv._core.redis.internal_commands.set_quota import SET_QUOTA
from fastkv._core.state.capacity.quotas import CLUSTER, MAX_QUOTA_BYTES, POLICY_NAMES
from fastkv.config import NodeConfig
from fastkv.config.parsers import Rule
from fastkv.errors import NoSpace
from fastkv.node import NodeState, NodeStatus
from fastkv.service.access.principal import UNRESTRICTED
from fastkv.service.requests.command_request import CommandReply, CommandRequest
from fastkv.service.requests.key_value import KeyValueService
from fastkv.service.requests.redis_commands import RedisCommands
from fastkv.service.requests.results import Failure

Deliver = Callable[[int, dict[str, Any]], None]
SIZE = Rule(int, "A quota.", unit="bytes", maximum=MAX_QUOTA_BYTES)


class Defragmented(TypedDict):
    """The size of the store's file before and after a defragmentation."""

    bytes_before: int
    bytes_after: int


Defragment = Callable[[], "asyncio.Future[Defragmented]"]


def describe_quotas(node: NodeStatus) -> dict[str, Any]:
    """Return the live bytes and the quota of the cluster, and of each database that has data or a setting."""

    def describe(scope: int, live_bytes: int) -> dict[str, Any]:
        quota_bytes = node.quotas.get(scope, (0, ""))[0]
        return {"live_bytes": live_bytes, "quota_bytes": quota_bytes or None, "full": scope in node.full_scopes}

    databases = sorted({*node.live_bytes, *node.quotas, *node.keys_evicted} - {CLUSTER})
    return {
        "cluster": describe(CLUSTER, sum(node.live_bytes.values())),
        "databases": {
            str(db): {
                **describe(db, node.live_bytes.get(db, 0)),
                "policy": node.quotas.get(db, (0, POLICY_NAMES[0]))[1],
                "evicted_keys": node.keys_evicted.get(db, 0),
            }
            for db in databases
        },
    }


def quota_problems(node: NodeStatus) -> list[str]:
    """Describe each quota that has been reached."""
    return [
        f"{'the cluster' if scope == CLUSTER else f'database {scope}'} has reached its quota: writes that add data are "
        "refused; delete data, or raise it with `fastkv quota set`"
        for scope in node.full_scopes
    ]


def parse_quota(request: Mapping[str, Any], databases: int) -> list[bytes]:
    """Return the arguments of SET_QUOTA for a request. Raise ValueError if it is invalid."""
    db, nbytes, policy = request.get("db"), request.get("bytes"), request.get("policy")
    if unknown := sorted(request.keys() - {"do", "db", "bytes", "policy"}):
        raise ValueError(f'unknown field "{unknown[0][:64]}": use "db", "bytes" and "policy"')
    if db is not None and not (type(db) is int and 0 <= db < databases):
        raise ValueError(f'"db" must be a number from 0 to {databases - 1}, not {str(db)[:64]!r}')
    if isinstance(nbytes, str):
        try:
            nbytes = SIZE.parse(nbytes)
        except ValueError as error:
            raise ValueError(f"the size {SIZE.problem(nbytes[:64], error)}") from None
    if nbytes is not None and not (type(nbytes) is int and 0 <= nbytes <= MAX_QUOTA_BYTES):
        raise ValueError(f'"bytes" must be a size such as 1073741824 or "1GiB", or 0 for no quota, not {nbytes!r:.64}')
    if policy is not None and policy not in POLICY_NAMES:
        raise ValueError(f'"policy" must be one of {", ".join(POLICY_NAMES)}, not {policy!r:.64}')
    if policy is not None and db is None:
        raise ValueError('"policy" needs "db": each database opts in to eviction by itself')
    if nbytes is None and policy is None:
        raise ValueError('at least one of "bytes" and "policy" is required')
    numbers = CLUSTER if db is None else db, nbytes, None if policy is None else POLICY_NAMES.index(policy)
    return [b"" if number is None else b"%d" % number for number in numbers]


class Maintenance:
    """Executes the requests of callers that have the permission."""

    def __init__(
        self,
        config: NodeConfig,
        node: NodeState,
        kv: KeyValueService,
        commands: RedisCommands,
        defragment: Defragment | None,
    ) -> None:
        self._config, self._node, self._kv, self._commands, self._defragment = config, node, kv, commands, defragment

    def list_quotas(self, deliver: Deliver) -> None:
        """Describe the quotas once this node is up to date or, if there is no leader, as far as it knows them."""
        self._kv.confirm(lambda failure: deliver(Status.OK, describe_quotas(self._node.status())))

    def set_quota(self, request: Mapping[str, Any], deliver: Deliver) -> None:
        """Change a quota or a policy through the log."""
        try:
            command = CommandRequest([[SET_QUOTA, *parse_quota(request, self._config.limits.databases)]])
        except ValueError as error:
            deliver(Status.INVALID_REQUEST, {"error": str(error)})
            return

        def done(reply: CommandReply | Failure) -> None:
            if reply.status == Status.OK:
                self.list_quotas(deliver)
            else:
                deliver(reply.status, {"error": status_message(reply.status).decode()})

        self._commands.write(UNRESTRICTED, command, done)

    def defragment(self, deliver: Deliver) -> None:
        """Defragment this node's store, with the deletions that have been acknowledged if there is a leader."""
        defragment = self._defragment
        if defragment is None:
            deliver(Status.UNSUPPORTED, {"error": "this node's store cannot be defragmented"})
            return

        def done(result: asyncio.Future[Defragmented]) -> None:
            if result.cancelled():
                deliver(Status.SHUTTING_DOWN, {"error": "the node is shutting down; the store was not defragmented"})
            elif (error := result.exception()) is not None:
                deliver(Status.NO_SPACE if isinstance(error, NoSpace) else Status.CHANGE_REFUSED, {"error": str(error)})
            else:
                deliver(Status.OK, {"node": self._config.node_id, **result.result()})

        self._kv.confirm(lambda failure: defragment().add_done_callback(done))
