"""etcd's Lock and Election services."""

import asyncio
from functools import partial
from typing import Any

from fastkv._core.codes import Status
from fastkv._core.grpc.call import Code, Handler
from fastkv.api.etcd.context import Context
from fastkv.api.etcd.errors import Error
from fastkv.api.etcd.retries import CallError, Requests, Tasks, checked, has_status, resolve
from fastkv.api.etcd.schema import pb
from fastkv.api.etcd.wait_queue import LEASE_NOT_FOUND, Entry, WaitQueue, checked_key, created_at, lease_or_default
from fastkv.service.requests.results import Event, TxnResult
from fastkv.wire.requests import Delete, Expiry, Put, Txn, Watch

SESSION_EXPIRED = Error(Code.UNKNOWN, "mutex: session is expired")
NOT_LEADER = Error(Code.UNKNOWN, "election: not leader")
NO_LEADER = Error(Code.UNKNOWN, "election: no leader")
MISSING_LEADER_KEY = Error(Code.UNKNOWN, '"leader" field must be provided')


def handlers(context: Context) -> dict[str, Handler]:
    """Return the handlers by method."""
    return Tasks(context).handlers({
        "Lock/Lock": _lock,
        "Lock/Unlock": _unlock,
        "Election/Campaign": _campaign,
        "Election/Proclaim": _proclaim,
        "Election/Leader": _leader,
        "Election/Observe": _observe,
        "Election/Resign": _resign,
    })  # fmt: skip


def _respond(requests: Requests, revision: int, response: Any = pb.HeaderResponse, **fields: Any) -> None:
    requests.call.respond(response(header=requests.context.header(revision), **fields).SerializeToString())


async def _lock(requests: Requests, message: Any) -> None:
    lease_id = await lease_or_default(requests, message.lease)
    entry, _, revision = await WaitQueue(requests, message.name).acquire(lease_id, b"", lost=SESSION_EXPIRED)
    _respond(requests, revision, pb.LockResponse, key=entry.key)


async def _unlock(requests: Requests, message: Any) -> None:
    result = await requests.once(partial(requests.kv.write, requests.caller, Delete(checked_key(message.key))))
    _respond(requests, checked(result).revision)


async def _campaign(requests: Requests, message: Any) -> None:
    lease_id = await lease_or_default(requests, message.lease)
    entry, revision, _ = await WaitQueue(requests, message.name).acquire(lease_id, message.value, lost=NOT_LEADER)
    leader = pb.LeaderKey(name=message.name, key=entry.key, rev=entry.record.create_revision, lease=lease_id)
    _respond(requests, revision, pb.CampaignResponse, leader=leader)


def _leader_key(message: Any) -> Any:
    if not message.HasField("leader"):
        raise CallError(MISSING_LEADER_KEY)
    checked_key(message.leader.key)
    return message.leader


async def _write_as_leader(requests: Requests, leader: Any, write: Put | Delete) -> TxnResult:
    txn = Txn([created_at(leader.key, leader.rev % (1 << 64))], [write])
    result = await requests.once(partial(requests.kv.transact, requests.caller, txn))
    if has_status(result, Status.LEASE_NOT_FOUND):
        raise CallError(LEASE_NOT_FOUND)
    done: TxnResult = checked(result)
    return done


async def _proclaim(requests: Requests, message: Any) -> None:
    leader = _leader_key(message)
    expiry = Expiry(await lease_or_default(requests, leader.lease))
    result = await _write_as_leader(requests, leader, Put(leader.key, message.value, expiry))
    if not result.succeeded:
        raise CallError(NOT_LEADER)
    _respond(requests, result.revision)


async def _resign(requests: Requests, message: Any) -> None:
    leader = _leader_key(message)
    _respond(requests, (await _write_as_leader(requests, leader, Delete(leader.key))).revision)


def _key_value(entry: Entry) -> Any:
    record = entry.record
    return pb.KeyValue(
        key=entry.key,
        create_revision=record.create_revision,
        mod_revision=record.mod_revision,
        version=record.version,
        value=record.value,
        lease=record.lease_id,
    )


async def _leader(requests: Requests, message: Any) -> None:
    view = await WaitQueue(requests, message.name).read(with_values=True)
    if view.first is None:
        raise CallError(NO_LEADER)
    _respond(requests, view.revision, pb.LeaderResponse, kv=_key_value(view.first))


async def _observe(requests: Requests, message: Any) -> None:
    """Send the leader's key whenever the leader or its value changes."""
    call, queue = requests.call, WaitQueue(requests, message.name)
    leader: Entry | None = None
    sent: Entry | None = None

    def announce(entry: Entry, revision: int) -> None:
        nonlocal sent
        if entry != sent:       # after an interrupted watch, the same leader is read again
            requests.memory_bytes += 2 * (len(entry.record.value) - (len(sent.record.value) if sent else 0))
            sent = entry
            response = pb.LeaderResponse(header=requests.context.header(revision), kv=_key_value(entry))
            call.send(response.SerializeToString())

    def has_resigned(event: Event) -> bool:
        nonlocal leader
        if leader is not None and event.key != leader.key:
            return False
        if event.record is None:
            return True
        leader = Entry(event.key, event.record)
        announce(leader, event.revision)
        return False

    while not call.is_finished:
        view = await queue.read(with_values=True)
        leader = view.first
        if leader is None:
            watch = Watch(queue.start, queue.end, after=view.revision)
        else:
            watch = Watch(leader.key, after=view.revision)
            announce(leader, view.revision)
        del view        # it would keep a value that the leader has since replaced
        await queue.watch([watch], has_resigned)
        if call.unsent_bytes() and not call.is_finished:
            drained: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            call.on_drained = call.on_close = partial(resolve, drained, None)
            await drained
