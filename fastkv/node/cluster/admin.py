"""Admin requests: membership changes and leadership transfers. Any node accepts them, and the leader executes them.

Requests and replies are JSON objects, because they are rare and should be readable:

| request | completes |
|---|---|
| `{"do": "members"}` | immediately |
| `{"do": "add", "id", "raft", "http", "vote", "replaces", "site"}` | when the learner is committed |
| `{"do": "promote", "id"}`, `{"do": "remove", "id"}` | when the final configuration is committed |
| `{"do": "site_switch", "site"}` | the same |
| `{"do": "update", "id", "raft", "http"}` | when committed |
| `{"do": "transfer", "to"}` | when that node, or without `to` any other, is the leader |
| `{"do": "rules", …}` | when the change of users or roles is applied; see `auth_changes` |
| `{"do": "shard", …}` | when the shard record has changed; see `service.shards.changes` |

The reply's status is OK, CHANGE_REFUSED (nothing changed), INVALID_REQUEST, NO_LEADER (nothing was done), or
OUTCOME_UNKNOWN if leadership or a link was lost before completion.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import orjson

from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.frames import encode_frame
from fastkv._core.marks import mark
from fastkv.config import NODE_ID, NODE_ID_ALLOWED, parse_host_port
from fastkv.kv.state_machine import StateMachine
from fastkv.node.cluster.auth_changes import AuthChanges
from fastkv.node.cluster.eligibility import TransferReason
from fastkv.node.cluster.members import describe_member
from fastkv.node.interfaces import NodeParameters, Transport
from fastkv.node.requests.auth_guard import AuthGuard
from fastkv.raft import (
    LEADER,
    AddMember,
    ChangeRefused,
    Member,
    Membership,
    NotLeader,
    Promote,
    Raft,
    Remove,
    SwitchSite,
    UpdateAddress,
)
from fastkv.raft.membership import Change, plan
from fastkv.wire.client import CONCURRENT_CHANGE
from fastkv.wire.members import MemberStatus

Request = dict[str, Any]
AdminCallback = Callable[[int, dict[str, Any]], None]
SubmitAdmin = Callable[[Request, AdminCallback], object]


@dataclass(slots=True)
class _PendingChange:
    """A change in this leader's log, or a transfer in progress (`index` 0)."""

    index: int
    deadline: int
    deliver: AdminCallback
    transferee: str = ""
    """The node that the request named."""


@dataclass(slots=True)
class _ScheduledChange:
    """A change that is not proposed yet. Until tick `due`, the leader waits to learn which members are alive."""

    change: Change
    requested_tick: int
    due: int
    deliver: AdminCallback


@dataclass(slots=True)
class _ForwardedRequest:
    request: Request
    leader: str
    deadline: int
    deliver: AdminCallback


class Admin:
    """This node's pending admin requests."""

    def __init__(
        self, parameters: NodeParameters, raft: Raft, machine: StateMachine, transport: Transport, guard: AuthGuard
    ) -> None:
        self._parameters = parameters
        self._raft = raft
        self._transport = transport
        self._guard = guard
        self._auth_changes = AuthChanges(raft, machine, guard, timeout_ticks=parameters.request_timeout_ticks)
        self._scheduled: list[_ScheduledChange] = []
        self._waiting: list[_PendingChange] = []
        self._forwarded: dict[int, _ForwardedRequest] = {}
        self._last_id = raft.rng.getrandbits(62)      # random, so replies from before a restart match no new ID
        self.handlers: dict[str, Callable[[Request, AdminCallback], object]] = {}
        """For the requests that a higher layer executes on the leader."""
        self.busy = False
        """Whether a request may be pending. Otherwise, `poll` and `expire` need not be called."""

    # -- requests ----------------------------------------------------------------------------------------------------

    def submit(self, request: Request, deliver: AdminCallback, now: int) -> None:
        """Execute a request if this node is the leader; otherwise forward it to the leader."""
        raft, self.busy = self._raft, True
        if raft.role == LEADER:
            self._execute(request, deliver, now, self._guard.stamp)
            return
        self._last_id += 1
        frame = encode_frame(Opcode.ADMIN, 0, self._guard.stamp, self._last_id, orjson.dumps(request))
        if not raft.leader or not self._transport.send(raft.leader, frame):
            deliver(Status.NO_LEADER, {"error": "no leader is available; nothing was done"})
            return
        deadline = now + self._parameters.request_timeout_ticks
        self._forwarded[self._last_id] = _ForwardedRequest(request, raft.leader, deadline, deliver)

    def handle_forward(self, node_id: str, request_id: int, body: bytes, now: int, stamp: int = 0) -> None:
        """Handle a request that another node forwarded. Raise ValueError if it is malformed."""

        def deliver(status: int, reply: dict[str, Any]) -> None:
            frame = encode_frame(Opcode.ADMIN_REPLY, 0, status, request_id, orjson.dumps(reply))
            self._transport.send(node_id, frame)

        request = orjson.loads(body)
        if not isinstance(request, dict):
            raise ValueError("invalid ADMIN body: expected a JSON object")
        if self._raft.role == LEADER:
            self.busy = True
            self._execute(request, deliver, now, stamp)
        else:
            deliver(Status.NO_LEADER, {"error": "the request was forwarded to a former leader; nothing was done"})

    def handle_forward_reply(self, node_id: str, request_id: int, status: int, body: bytes) -> None:
        """Deliver the leader's reply to a forwarded request, unless it is late. Raise ValueError if malformed."""
        forwarded = self._forwarded.get(request_id)
        if forwarded is None or forwarded.leader != node_id:
            return
        reply = orjson.loads(body)
        if not isinstance(reply, dict):
            raise ValueError("invalid ADMIN_REPLY body: expected a JSON object")
        del self._forwarded[request_id]
        forwarded.deliver(status, reply)

    # -- on the leader -----------------------------------------------------------------------------------------------

    def _execute(self, request: Request, deliver: AdminCallback, now: int, stamp: int) -> None:
        try:
            if request.get("do") == "members":
                deliver(Status.OK, {"members": self.members()})
            elif (stamp and not self._guard.is_settled) or not self._guard.accepts(stamp):
                deliver(Status.CHANGE_REFUSED, {"error": CONCURRENT_CHANGE})    # the permission may be revoked
            elif request.get("do") == "rules":
                self._auth_changes.submit({key: value for key, value in request.items() if key != "do"}, deliver, now)
            elif (handler := self.handlers.get(str(request.get("do")))) is not None:
                handler(request, deliver)
            elif request.get("do") == "transfer":
                to = _text(request, "to")
                self._raft.transfer(to, TransferReason.REQUEST)
                self._waiting.append(_PendingChange(0, now + self._parameters.request_timeout_ticks, deliver, to))
            else:
                self._schedule(parse_change(request, self._raft.membership), deliver, now)
        except ChangeRefused as refused:
            deliver(Status.CHANGE_REFUSED, {"error": str(refused)})
        except ValueError as error:
            deliver(Status.INVALID_REQUEST, {"error": str(error)})

    def _schedule(self, change: Change, deliver: AdminCallback, now: int) -> None:
        """Validate a change, and schedule its proposal for two heartbeats later.

        By then the leader knows which members are alive. Otherwise the change could stall on a member that has just
        died.
        """
        raft = self._raft
        if raft.membership.get(raft.node_id) is None:
            deliver(Status.NO_LEADER, {"error": "the leader is being removed; nothing was done"})
            return
        plan(raft.membership, change)       # reject an invalid change immediately
        others = any(voter != raft.node_id for voter in raft.membership.voters)
        delay = 2 * raft.parameters.heartbeat_ticks if others else 0
        self._scheduled.append(_ScheduledChange(change, raft.ticks, raft.ticks + delay, deliver))
        self._propose(now)

    def _propose(self, now: int) -> None:
        """Propose the scheduled changes that are due."""
        raft = self._raft
        due = [scheduled for scheduled in self._scheduled if raft.ticks >= scheduled.due]
        for item in due:
            self._scheduled.remove(item)
            try:
                index = raft.change(item.change, item.requested_tick)
            except NotLeader:
                item.deliver(Status.NO_LEADER, {"error": "leadership was lost; nothing was done"})
            except ChangeRefused as refused:
                item.deliver(Status.CHANGE_REFUSED, {"error": str(refused)})
            else:
                self._waiting.append(_PendingChange(index, now + self._parameters.request_timeout_ticks, item.deliver))

    @property
    def has_scheduled_change(self) -> bool:
        """Whether a change is about to be proposed. It would be refused if another change got in first."""
        return bool(self._scheduled)

    def members(self) -> list[MemberStatus]:
        """Describe every member. `match` is the last index that the leader knows to be durable on the member."""
        raft, membership = self._raft, self._raft.membership
        described: list[MemberStatus] = []
        for member in membership.members:
            progress = raft.progress.get(member.node_id)
            match = raft.log.durable_index if member.node_id == raft.node_id else progress.match if progress else None
            described.append(
                {
                    **describe_member(member, membership),
                    "promote": member.promote,
                    "match": match,
                    "is_leader": member.node_id == raft.leader,
                }
            )
        return described

    def poll(self) -> None:
        """Reply to the requests that have completed because entries were applied or leadership changed."""
        raft = self._raft
        self._auth_changes.poll()
        if not self._waiting and not self._forwarded:
            return
        settled = raft.history.index <= raft.applied_index and not raft.membership.outgoing
        for forwarded in list(self._forwarded.values()) if settled else ():
            # A removed leader exits, so its reply may never arrive.
            if raft.membership.get(forwarded.leader) is None:
                self._confirm_removal(forwarded.leader)
        still = []
        for waiting in self._waiting:
            if waiting.index and settled and waiting.index <= raft.applied_index:
                waiting.deliver(Status.OK, {"members": self.members()})
            elif not waiting.index and raft.leader not in ("", raft.node_id):
                self._finish_transfer(waiting)
            elif not waiting.index and raft.role == LEADER and not raft.transferee:
                timed_out = f"the leadership transfer timed out; {raft.node_id} is still the leader"
                waiting.deliver(Status.CHANGE_REFUSED, {"error": timed_out})
            elif waiting.index and raft.role != LEADER:
                lost = "leadership was lost before the change was committed"
                waiting.deliver(Status.OUTCOME_UNKNOWN, {"error": lost})
            else:
                still.append(waiting)
        self._waiting = still

    def _finish_transfer(self, transfer: _PendingChange) -> None:
        leader = self._raft.leader
        if transfer.transferee in ("", leader):
            transfer.deliver(Status.OK, {"leader": leader, "members": self.members()})
        else:
            lost = f"{leader} became the leader instead of {transfer.transferee}; retry"
            transfer.deliver(Status.CHANGE_REFUSED, {"error": lost})

    # -- failures and timeouts -----------------------------------------------------------------------------------------

    def peer_lost(self, node_id: str) -> None:
        """Fail the requests forwarded to a node whose link broke, because its replies may never arrive."""
        self._fail(lambda forwarded: forwarded.leader == node_id)

    def removed(self) -> None:
        """Reply to the request that removed this node from the cluster.

        The leader closes its link to a removed node, so the leader's own reply may not arrive.
        """
        self._confirm_removal(self._parameters.node_id)

    def _confirm_removal(self, removed_id: str) -> None:
        """Reply OK to the forwarded requests to remove a member that is now removed."""
        for request_id, forwarded in list(self._forwarded.items()):
            if (forwarded.request.get("do"), forwarded.request.get("id")) == ("remove", removed_id):
                del self._forwarded[request_id]
                mark("removal confirmed without the leader's reply")
                left = [member for member in self.members() if member["id"] != removed_id]
                forwarded.deliver(Status.OK, {"members": left})

    def expire(self, now: int) -> None:
        """Propose the changes that are due, and fail the requests that have timed out. Called each tick."""
        self._propose(now)
        self._auth_changes.expire(now)
        self._fail(lambda forwarded: forwarded.deadline <= now)
        for waiting in [waiting for waiting in self._waiting if waiting.deadline <= now]:
            self._waiting.remove(waiting)
            waiting.deliver(Status.OUTCOME_UNKNOWN, {"error": "timed out waiting for the change to commit"})
        self.poll()
        self.busy = bool(self._scheduled or self._waiting or self._forwarded) or self._auth_changes.busy

    def stop(self) -> None:
        """Fail all pending requests at shutdown."""
        self._fail(lambda forwarded: True)
        scheduled, self._scheduled = self._scheduled, []
        for item in scheduled:
            item.deliver(Status.NO_LEADER, {"error": "the node is shutting down; nothing was done"})
        self._auth_changes.stop()
        waiting, self._waiting = self._waiting, []
        for change in waiting:
            change.deliver(Status.OUTCOME_UNKNOWN, {"error": "the node is shutting down; outcome unknown"})

    def _fail(self, lost: Callable[[_ForwardedRequest], bool]) -> None:
        for request_id in [key for key, forwarded in self._forwarded.items() if lost(forwarded)]:
            self._forwarded.pop(request_id).deliver(
                Status.OUTCOME_UNKNOWN, {"error": "no response from the leader; check the members before retrying"}
            )


def parse_change(request: Request, current: Membership) -> Change:
    """Parse a request into a membership change. Raise ValueError if it is invalid."""
    action, node_id = request.get("do"), _text(request, "id")
    site = _text(request, "site")
    if action == "site_switch":
        return SwitchSite(site)
    if not node_id:
        raise ValueError('"id" is required')
    if action == "add":
        if not NODE_ID.fullmatch(node_id):
            raise ValueError(f'"id" must be {NODE_ID_ALLOWED}')
        raft, http = _address(request, "raft"), _address(request, "http")
        if not raft:
            raise ValueError('"raft" is required: the host:port of the binary protocol port')
        vote = request.get("vote", True)
        if not isinstance(vote, bool):
            raise ValueError('"vote" must be true or false')
        if site and not NODE_ID.fullmatch(site):
            raise ValueError(f'"site" must be {NODE_ID_ALLOWED}')
        replaces = _text(request, "replaces")
        site = site or _implied_site(current, node_id, replaces)
        return AddMember(Member(node_id, raft, http, promote=vote, replaces=replaces, site=site))
    if action == "promote":
        return Promote(node_id)
    if action == "remove":
        return Remove(node_id)
    if action == "update":
        moved = UpdateAddress(node_id, _address(request, "raft"), _address(request, "http"))
        if not (moved.raft or moved.http):
            raise ValueError('at least one of "raft" and "http" is required, as host:port')
        return moved
    raise ValueError('"do" must be members, add, promote, remove, update, rules, transfer, quotas, quota or defrag')


def _implied_site(current: Membership, node_id: str, replaces: str) -> str:
    """Return the site of a new member that names none. Raise ValueError if it could be meant for several."""
    if replaces:
        return current.site_of(replaces)
    if len(current.sites) > 1:
        raise ValueError(f'the site of {node_id} is required (--site, or "site"): {" or ".join(current.sites)}')
    return current.active_site


def _address(request: Request, name: str) -> str:
    """Return a validated address, or "" if it is absent. Every member will store it and connect to it."""
    text = _text(request, name)
    if text and parse_host_port(text) is None:
        raise ValueError(f'"{name}" must be host:port or [address]:port, not {text[:64]!r}')
    return text


def _text(request: Request, name: str) -> str:
    text = request.get(name, "")
    if not isinstance(text, str):
        raise ValueError(f'"{name}" must be a string')
    return text
