"""What the handlers of etcd's methods work with."""

from collections.abc import Callable
from dataclasses import dataclass, field
from hashlib import sha256
from typing import Any

from google.protobuf.message import DecodeError

from fastkv._core.frontend.ingress import Ingress
from fastkv._core.grpc.call import Call, Code, Endpoint, Handler
from fastkv.api.binary.backup_sender import BackupServer
from fastkv.api.etcd.range_queue import RangeQueue
from fastkv.api.etcd.schema import METHODS, pb
from fastkv.service.node_service import NodeService


def numeric_id(*names: str) -> int:
    """Derive a stable, nonzero 64-bit ID from the name of a cluster, or from that name and a member's ID."""
    return int.from_bytes(sha256("\0".join(names).encode()).digest()[:8]) or 1


@dataclass(frozen=True, slots=True)
class Context:
    """One node, as etcd's services see it."""

    service: NodeService
    backups: BackupServer
    endpoint: Endpoint
    ingress: Ingress
    on_stop: list[Callable[[], object]] = field(default_factory=list)
    """Called before the node ends all streams to shut down."""
    range_queue: RangeQueue = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "range_queue", RangeQueue(self.service.config.limits, self.service.ranges))

    def header(self, revision: int | None = None) -> Any:
        """Return a response header, by default with this node's current revision."""
        endpoint = self.endpoint
        endpoint.answered_revision = max(endpoint.answered_revision, revision or 0)
        return pb.ResponseHeader(
            cluster_id=endpoint.cluster_id,
            member_id=endpoint.member_id,
            revision=self.service.table.revision if revision is None else revision,
            raft_term=endpoint.term,
        )

    def lacks(self, revision: int = 0) -> bool:
        """Return whether this node has yet to apply a revision, or one that it has acknowledged, unlike etcd."""
        return max(revision, self.endpoint.answered_revision) > self.service.table.revision

    def after_catching_up(self, handle: Callable[[Call, Any], object]) -> Callable[[Call, Any], None]:
        """Return a function that calls `handle` once this node has the acknowledged writes, if it can get them."""

        def wait(call: Call, request: Any) -> None:
            self.service.catch_up.then(lambda: call.is_finished or handle(call, request))

        return wait


def state_bytes(call: Call) -> int:
    """Return the memory that a handler keeps for a call. Its `state` is None, bytes, or has `memory_bytes`."""
    state = call.state
    return 0 if state is None else len(state) if isinstance(state, bytes) else int(state.memory_bytes)


class PythonHandler(Handler):
    """Decodes each request message of a method, such as "Lease/LeaseGrant", and calls `handle(call, request)`."""

    def __init__(self, method: str, handle: Callable[[Call, Any], object], *, is_public: bool = False) -> None:
        self._request = METHODS[method].request
        self._handle = handle
        self.is_public = is_public

    def on_message(self, call: Call, message: bytes) -> None:
        """Handle one encoded request."""
        try:
            request = self._request.FromString(message)
        except DecodeError as error:
            call.finish(Code.INTERNAL, f"grpc: error unmarshalling request: {error}")
        else:
            self._handle(call, request)
