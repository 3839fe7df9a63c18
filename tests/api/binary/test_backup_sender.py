"""Serving backups: into the client's own connection, at the node's pace, and given up where nobody takes them."""

import socket
from collections.abc import Iterator

import pytest

import fastkv
from fastkv._core.codes import Opcode, Status
from fastkv.api.binary import backup_sender
from fastkv.api.binary.backup_sender import BACKUP_GONE, SO_MAX_PACING_RATE
from fastkv.wire.backup import BackupRequest, decode_backup_offer, encode_backup_request
from tests.api.binary.raw import RawClient
from tests.framework.in_process import InProcessNode, running_node

LARGE = bytes(12 << 20)
"""More than the sockets' buffers hold."""
MAX_BACKUPS = 4
BYTES_PER_S = 30_000_000_000
PREPARE = encode_backup_request(BackupRequest(0, 0))


class Download(RawClient):
    """A client for which the node has prepared a backup."""

    def __init__(self, node: InProcessNode, requests: int = 1) -> None:
        super().__init__(node)
        for _ in range(requests - 1):
            self.send(Opcode.BACKUP, PREPARE)
        self.offer = decode_backup_offer(self.ask(Opcode.BACKUP, PREPARE)[1])
        self.fetch = encode_backup_request(BackupRequest(self.offer.index, self.offer.state_hash))

    def start(self) -> Download:
        assert self.ask(Opcode.BACKUP, self.fetch) == (Status.OK, b"")
        return self

    def completes(self) -> bool:
        return len(self.stream.read()) == self.offer.nbytes


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[InProcessNode]:
    backup = {"max_bytes_per_s": BYTES_PER_S, "max_concurrent": MAX_BACKUPS}
    settings = {"backup": backup, "limits": {"output_bytes": 2 * len(LARGE)}}
    with running_node(tmp_path_factory.mktemp("node"), **settings) as node, fastkv.connect(node.endpoint) as kv:
        kv.put("k", LARGE, timeout=60)
        yield node


@pytest.fixture(autouse=True)
def disconnected_clients_leak_nothing(node: InProcessNode) -> Iterator[None]:
    yield
    wait_until_released(node)


def wait_until_released(node: InProcessNode) -> None:
    server = node.runtime.binary._backups
    node.until(lambda: not server._pending and not server._sending)
    for stream in list(node.runtime.store._streams._streams):
        stream.join()


@pytest.mark.integration
def test_concurrent_backups_are_limited_and_share_the_rate_limit(node: InProcessNode) -> None:
    """The kernel is told the rate; tests/e2e/test_backup.py checks that it keeps to it."""

    def paces() -> set[int]:
        sending = node.runtime.binary._backups._sending.values()
        return {int.from_bytes(one.getsockopt(socket.SOL_SOCKET, SO_MAX_PACING_RATE, 8), "little") for one in sending}

    downloads = [Download(node) for _ in range(MAX_BACKUPS)]
    for count, download in enumerate(downloads[:3], 1):
        download.start()
        assert node.call(paces) == {BYTES_PER_S // count}
    assert RawClient(node).ask(Opcode.BACKUP, PREPARE)[0] == Status.OVERLOADED
    assert downloads[0].stream.read() == downloads[1].stream.read()
    assert node.call(paces) == {BYTES_PER_S}
    assert Download(node).start().completes()


def test_a_client_aborted_by_the_store_sees_eof_and_can_restart(node: InProcessNode, caplog) -> None:
    download = Download(node).start()
    download.stream.peek(1)
    node.runtime.store._streams.abort_all("make room")
    assert not download.completes()
    assert Download(node).start().completes()
    assert "backup transfer aborted: make room" in caplog.text


def test_no_backup_is_sent_while_replies_are_unread(node: InProcessNode) -> None:
    download = Download(node)
    download.send(Opcode.PING, LARGE)
    download.send(Opcode.BACKUP, download.fetch)
    download.stream.flush()
    wait_until_released(node)
    assert len(download.stream.read()) < len(LARGE) + download.offer.nbytes


@pytest.mark.integration
def test_a_stalled_client_is_disconnected(node: InProcessNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backup_sender, "STALLED_S", 1)
    download = Download(node).start()
    wait_until_released(node)
    with pytest.raises(ConnectionResetError):
        download.stream.read()


def test_only_the_backup_that_was_prepared_last_can_be_fetched(node: InProcessNode) -> None:
    download, gone = Download(node, requests=2), (Status.KEY_NOT_FOUND, BACKUP_GONE)
    index, state_hash = download.offer.index, download.offer.state_hash
    for wrong in (BackupRequest(index + 1, state_hash), BackupRequest(index, state_hash ^ 1)):
        assert download.ask(Opcode.BACKUP, encode_backup_request(wrong)) == gone
    assert RawClient(node).ask(Opcode.BACKUP, download.fetch) == gone
    assert download.start().completes()
