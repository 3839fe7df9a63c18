"""Fetching a backup: all of its bytes in order, or an error."""

import asyncio
from collections.abc import Callable

import pytest

from fastkv._core.codes import FrameFlag, Opcode, Status
from fastkv._core.frontend.frames import encode_frame
from fastkv.client.addresses import Address
from fastkv.client.backup import RECEIVE_BYTES, Download
from fastkv.client.settings import Settings
from fastkv.errors import CorruptState, FastKVError, NoSpace, ProtocolError, Timeout, Unavailable
from fastkv.wire.backup import (
    BackupOffer,
    BackupRequest,
    decode_backup_offer,
    decode_backup_request,
    encode_backup_offer,
    encode_backup_request,
)
from tests.client.relay import (
    Relay,
    Request,
    cut,
    ignore,
    refuse,
)

CONTENT = bytes(range(256)) * 41 + b"end"
OFFER = BackupOffer(700, 3, len(CONTENT), 0x55, "lmdb-0.9")


class Source:
    """Offers CONTENT, and then does as `send` says, as a node by default."""

    def __init__(self, send: Callable[[Request], None] | None = None, offer: BackupOffer = OFFER) -> None:
        self.send = send or (lambda request: behave(request, CONTENT))
        self.offer = offer
        self.asked: list[BackupRequest] = []

    def __call__(self, request: Request) -> None:
        ask = decode_backup_request(request.body)
        self.asked.append(ask)
        if ask.index:
            self.send(request)
        else:
            request.reply(body=encode_backup_offer(self.offer))


def behave(request: Request, content: bytes) -> None:
    request.reply()
    request.link.write(content)
    request.link.transport.close()


async def download(node: Relay, *, stale: bool = False, timeout_s: float = 30.0, room_bytes: int = 4096) -> bytes:
    found = await Download.open(
        Address.parse(node.address), Settings(connect_timeout_s=30), stale=stale, timeout_s=timeout_s
    )
    memory = memoryview(bytearray(room_bytes))

    def take() -> bytes:
        return b"".join(bytes(memory[:nbytes]) for nbytes in found.pieces(lambda: memory))

    try:
        return await asyncio.to_thread(take)
    finally:
        found.close()


@pytest.mark.parametrize("room_bytes", [1, 1000, len(CONTENT) - 1, len(CONTENT), 1 << 20])
async def test_all_bytes_arrive_in_order_for_any_buffer_size(node: Relay, room_bytes: int) -> None:
    node.on[Opcode.BACKUP] = source = Source()
    assert await download(node, room_bytes=room_bytes) == CONTENT
    assert source.asked == [BackupRequest(0, 0), BackupRequest(OFFER.index, OFFER.state_hash)]
    await node.until_disconnected()


async def test_a_backup_larger_than_one_receive(node: Relay) -> None:
    content = bytes(range(256)) * (3 * RECEIVE_BYTES // 256) + b"end"
    node.on[Opcode.BACKUP] = Source(
        lambda request: behave(request, content), BackupOffer(1, 1, len(content), 1, "lmdb-0.9")
    )
    assert await download(node, room_bytes=1 << 20) == content


async def test_the_request_can_allow_a_stale_backup(node: Relay) -> None:
    node.on[Opcode.BACKUP] = source = Source()
    await download(node, stale=True)
    assert [ask.stale for ask in source.asked] == [True, False]


@pytest.mark.parametrize(
    ("status", "error"),
    [
        (Status.NO_SPACE, NoSpace),
        (Status.NO_LEADER, Unavailable),
        (Status.CORRUPT_STATE, CorruptState),
        (Status.KEY_NOT_FOUND, Unavailable),
    ],
)
async def test_a_refusal_includes_the_reason(node: Relay, status: int, error: type[FastKVError]) -> None:
    node.on[Opcode.BACKUP] = refuse(status, b"because")
    with pytest.raises(error, match="because"):
        await download(node)
    node.on[Opcode.BACKUP] = Source(refuse(status, b"later"))
    with pytest.raises(error, match="later"):
        await download(node)
    await node.until_disconnected()


def say(opcode: int, status: int = 0, body: bytes = b"") -> Callable[[Request], None]:
    frame = encode_frame(opcode, FrameFlag.RESPONSE, status, 1, body)
    return lambda request: request.link.write(frame)


@pytest.mark.parametrize(
    ("send", "error", "says"),
    [
        (cut, Unavailable, "lost|closed the connection"),
        (lambda request: request.link.transport.close(), Unavailable, "closed the connection before"),
        (lambda request: behave(request, CONTENT[:-1]), Unavailable, "before the backup was complete"),
        (say(Opcode.GOODBYE), Unavailable, "closed the connection before"),
        (say(Opcode.ERROR, Status.NO_SPACE, b"full"), NoSpace, "full"),
        (say(Opcode.GET), ProtocolError, "unexpected response"),
        (say(Opcode.BACKUP, 0, b"more"), ProtocolError, "unexpected data"),
        (say(Opcode.BACKUP, 0, bytes(100_000)), ProtocolError, "over the limit"),
    ],
)
async def test_a_truncated_backup(
    node: Relay, send: Callable[[Request], None], error: type[FastKVError], says: str
) -> None:
    node.on[Opcode.BACKUP] = Source(send)
    with pytest.raises(error, match=says):
        await download(node)
    await node.until_disconnected()


async def test_a_node_that_is_unreachable_or_disconnects_before_its_offer(node: Relay) -> None:
    node.on[Opcode.BACKUP] = cut
    with pytest.raises(Unavailable, match=r"connection to .* lost|closed the connection"):
        await download(node)
    await node.stop()
    with pytest.raises(Unavailable, match="cannot connect to"):
        await download(node)


async def test_a_node_that_makes_no_backup_in_time_or_stops_sending_it(node: Relay) -> None:
    node.on[Opcode.BACKUP] = ignore
    with pytest.raises(Timeout, match=r"timed out after 0\.2 s"):
        await download(node, timeout_s=0.2)

    def stop(request: Request) -> None:
        request.reply()
        request.link.write(CONTENT[:5000])

    node.on[Opcode.BACKUP] = Source(stop)
    settings = Settings(connect_timeout_s=30)
    opened = await Download.open(Address.parse(node.address), settings, stale=False, timeout_s=30)
    opened._set_timeout(0.05)      # only now, so that the offer has time to arrive
    with pytest.raises(Timeout, match="timed out waiting for backup data"):
        await asyncio.to_thread(list, opened.pieces(lambda: memoryview(bytearray(4096))))
    opened.close()


async def test_an_invalid_offer(node: Relay) -> None:
    node.on[Opcode.BACKUP] = lambda request: request.reply(body=b"short")
    with pytest.raises(ProtocolError, match="invalid backup offer"):
        await download(node)


@pytest.mark.parametrize(
    "body",
    [
        b"",
        bytes(19),
        bytes(21),
        encode_backup_request(BackupRequest(0, 5)),
        encode_backup_request(BackupRequest(1, 5, True)),
        encode_backup_request(BackupRequest(0, 0))[:-4] + b"\x02\0\0\0",
    ],
)
def test_an_invalid_request(body: bytes) -> None:
    with pytest.raises(ValueError, match="BACKUP body"):
        decode_backup_request(body)


def test_an_offer_round_trips() -> None:
    assert decode_backup_offer(encode_backup_offer(OFFER)) == OFFER
    with pytest.raises(ValueError, match="truncated BACKUP response"):
        decode_backup_offer(encode_backup_offer(OFFER)[:31])
    with pytest.raises(ValueError, match="utf-8"):
        decode_backup_offer(encode_backup_offer(OFFER) + b"\xff")
