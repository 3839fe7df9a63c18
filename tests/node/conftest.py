"""A single node whose transport, disk and store the test drives manually."""

import random
import struct
from collections.abc import Callable
from dataclasses import replace

import pytest

from fastkv._core.codes import Kind, Opcode
from fastkv._core.frontend.frames import FrameReader
from fastkv._core.frontend.replies import CallbackSink
from fastkv._core.limits import RequestLimits
from fastkv._core.log.command import encode_command
from fastkv._core.state.apply import SLICE_WORK
from fastkv.kv.checkpointer import CheckpointPolicy
from fastkv.kv.state_machine import StateMachine
from fastkv.kv.store import StoreMeta
from fastkv.model.capabilities import capabilities_of
from fastkv.model.founding import Founding
from fastkv.node import Host, Node, NodeParameters
from fastkv.node.dispatch import handle_frame
from fastkv.node.interfaces import Addresses, MemoryLagRecord
from fastkv.node.requests.staleness import NO_TIME
from fastkv.raft import Member, Membership, Message, Raft, RaftLog, RaftParameters
from fastkv.raft.messages import APPEND_REPLY, HEARTBEAT, PRE_VOTE_REPLY, VOTE_REPLY
from fastkv.version import OLDEST_PROTOCOL_VERSION, PROTOCOL_VERSION
from fastkv.wire.client import encode_get
from fastkv.wire.peer import decode_append, decode_raft, encode_message
from tests.node.listeners import ALONE
from tests.sim.memory_log import MemoryDisk, MemoryLogStore
from tests.sim.memory_store import MemoryStore, StoredState

Answer = tuple[int, int, int, bytes]
Frame = tuple[int, int, int, bytes]


class Wire:
    """A transport that records sent frames. `down` holds the peers without a link."""

    def __init__(self) -> None:
        self.sent: list[tuple[str, bytes]] = []
        self.down: set[str] = set()
        self.reached: dict[str, str] = {}
        self.flushes = 0

    def send(self, node_id: str, frame: bytes) -> bool:
        if node_id in self.down:
            return False
        self.sent.append((node_id, frame))
        return True

    def is_responsive(self, node_id: str) -> bool:
        return node_id not in self.down

    def flush(self) -> None:
        self.flushes += 1

    def take(self, opcode: int) -> list[tuple[str, Frame]]:
        """Remove and return the sent frames of one opcode, as (to, (opcode, code, request id, body))."""
        found, rest = [], []
        for to, frame in self.sent:
            (cut,) = FrameReader(1 << 26).feed(frame)
            if cut[0] == opcode:
                found.append((to, (cut[0], cut[2], cut[3], cut[4])))
            else:
                rest.append((to, frame))
        self.sent = rest
        return found

    def messages(self) -> list[Message]:
        """Remove and return the sent Raft messages."""
        found = []
        for to, (_, _, _, body) in self.take(Opcode.RAFT):
            found.append(decode_raft("node-1", to, body))
        for to, (_, _, _, body) in self.take(Opcode.APPEND):
            found.append(decode_append("node-1", to, body))
        return found


class Bench:
    """A test bench for `node-1` of a cluster at `cluster_version`: by default the node's own, and 0 for a new one."""

    def __init__(
        self,
        voters: tuple[str, ...],
        *,
        max_uncommitted_bytes: int = 1 << 20,
        max_append_bytes: int = 1 << 20,
        client_reply_bytes: int = 32 << 20,
        leader_lease_ns: int = 0,
        lease_reads: bool = True,
        protocol_version: int = PROTOCOL_VERSION,
        cluster_version: int | None = None,
        value_limit_bytes: int = 100,
        open_limit_bytes: int = 8192,
        member_update_ticks: int = 1,
        memtable_bytes: int = 1 << 20,
        prompt_watches: bool = False,
        loaded_ticks: int = 1,
        sparse_ticks: int = 1,
        idle_ticks: int = 1,
        slice_work: int = SLICE_WORK,
        history_bytes: int = 64 << 20,
        own_limits: RequestLimits | None = None,
        checks_every_event: bool = True,
        **checkpoints: int,
    ) -> None:
        self.wire = Wire()
        self.disk = MemoryDisk()
        self.log = MemoryLogStore(self.disk)
        version = protocol_version if cluster_version is None else cluster_version
        members = Membership.of(Member(voter, disk=disk if version else 0) for disk, voter in enumerate(voters, 1))
        if version:
            limits = tuple(own_limits or RequestLimits()) if version >= OLDEST_PROTOCOL_VERSION else ()
            founding = Founding(1) if capabilities_of(version).foundings else None
            members = replace(members, version=version, limits=limits, founding=founding)
        self.store = MemoryStore(StoredState(meta=StoreMeta(membership=members.encode() if version else b"")))
        self.machine = StateMachine(
            self.store,
            CheckpointPolicy(memtable_bytes, log_bytes=1 << 20, age_ticks=50, retry_ticks=10, **checkpoints),
            view_ttl_ticks=100,
            slice_work=slice_work,
            history_bytes=history_bytes,
            own_limits=own_limits,
            wake=lambda: self.node.ingress.request_wake(),
        )
        raft = Raft(
            RaftParameters(
                "node-1",
                max_append_bytes=max_append_bytes,
                max_uncommitted_bytes=max_uncommitted_bytes,
                leader_lease_ns=leader_lease_ns,
            ),
            self.log.recovered.hard_state,
            RaftLog(0, 0, [], self.log),
            random.Random(1),
            membership=members,
        )
        parameters = NodeParameters(
            node_id="node-1",
            disk=1,
            tick_ms=5,
            request_timeout_ticks=100,
            leader_wait_ticks=30,
            read_retry_ticks=20,
            status_ticks=10,
            status_expiry_ticks=30,
            member_update_ticks=member_update_ticks,
            value_limit_bytes=value_limit_bytes,
            open_limit_bytes=open_limit_bytes,
            waiting_limit_bytes=4096,
            client_reply_bytes=client_reply_bytes,
            log_memory_bytes=1 << 20,
            snapshot_log_bytes=1 << 20,
            snapshot_chunk_bytes=1024,
            snapshot_window_bytes=4096,
            snapshot_timeout_ticks=30,
            lease_reads=lease_reads,
            prompt_watches=prompt_watches,
            loaded_ticks=loaded_ticks,
            sparse_ticks=sparse_ticks,
            idle_ticks=idle_ticks,
            protocol_version=protocol_version,
        )
        self.clock_ns = NO_TIME + 1     # the first time that a heartbeat can carry
        self.wall_ms = 1
        self.addresses: Addresses = {}
        self.removed: list[str] = []
        self.wakes = 0
        self.has_memory = self.auth_changes_revoke = True
        host = Host(
            transport=self.wire,
            listeners=replace(
                ALONE, admit_reply=lambda nbytes: self.has_memory, on_auth_change=lambda: self.auth_changes_revoke
            ),
            run_soon=self._woken,
            run_now=self._woken,
            count_ticks=lambda: None,
            clock=lambda: self.clock_ns,
            wall_ms=lambda: self.wall_ms,
            lag_record=MemoryLagRecord(),
            disk=None,
            on_members=self._members,
            on_removed=self.removed.append,
            on_bootstrap_rejected=lambda: None,
            report=dict,
            checks_every_event=checks_every_event,
        )
        self.node = Node(parameters, raft, self.machine, self.store, self.log, host)
        self.sink = CallbackSink(self.node.outbox, self._failed)

    def _woken(self) -> None:
        self.wakes += 1

    def _members(self, addresses: Addresses) -> None:
        self.addresses = addresses

    def _failed(self, error: BaseException) -> None:
        raise error

    # -- driving the node ----------------------------------------------------------------------------------------------

    def sync(self) -> None:
        """Make all writes durable."""
        self.log.complete(self.log.submitted_ticket)
        if self.log.take_signal():
            self.node.durable()
        self.node.run_iteration()

    def ticks(self, count: int) -> None:
        for _ in range(count):
            self.node.tick()
            self.node.run_iteration()

    def receive(self, message: Message) -> None:
        """Deliver a Raft message through its wire encoding."""
        for opcode, _, code, request_id, body in FrameReader(1 << 26).feed(encode_message(message)):
            handle_frame(self.node, message.frm, opcode, code, request_id, body, is_alone=True)
        self.node.run_iteration()

    def ask(self, opcode: int, body: bytes) -> list[Answer]:
        """Submit a request. Return a list to which the response will be appended."""
        answers: list[Answer] = []
        deliver: Callable[[int, int, int, bytes], None] = lambda *answer: answers.append(answer)  # noqa: E731
        self.node.ingress.submit_frame(self.sink, self.sink.expect(deliver), opcode, body)
        return answers

    def put(self, key: bytes, value: bytes = b"v") -> list[Answer]:
        return self.ask(Opcode.PUT, encode_command(Kind.ENTRY_PUT, key, value))

    def get(self, key: bytes, consistency: int = 0) -> list[Answer]:
        return self.ask(Opcode.GET, encode_get(key, consistency))

    def redis(self, *arguments, writes=True):
        answers, commands = [], self.node.commands.ingress
        batch = commands.open_writes() if writes else commands.open_reads()
        batch.add(self.sink, self.sink.expect(lambda *answer: answers.append(answer)), [list(arguments)])
        return answers

    def lead(self, *, acknowledged: bool = True) -> None:
        """Become leader of term 1 with node-2's vote, and by default have all followers acknowledge the no-op."""
        self.node.raft.campaign()
        self.node.run_iteration()
        if self.node.raft.peers:
            self.receive(Message(PRE_VOTE_REPLY, "node-2", "node-1", 1))
            self.sync()
            self.receive(Message(VOTE_REPLY, "node-2", "node-1", 1))
            self.sync()
            for follower in self.node.raft.peers if acknowledged else ():
                self.receive(Message(APPEND_REPLY, follower, "node-1", 1, index=1))
        else:
            self.sync()
            self.sync()
        self.wire.sent.clear()

    def follow(self, leader: str = "node-2", term: int = 1, *, sent_ns: int = 0) -> None:
        """Deliver a leader's heartbeat, by default without delay."""
        self.receive(Message(HEARTBEAT, leader, "node-1", term, hint_index=sent_ns or self.clock_ns))
        self.wire.sent.clear()


RECORD = struct.Struct("<QQQQ")


@pytest.fixture
def three() -> Bench:
    return Bench(("node-1", "node-2", "node-3"))


@pytest.fixture
def single() -> Bench:
    return Bench(("node-1",))
