"""Counts the binary protocol's clients and requests for the report before the first split."""

from fastkv._core.codes import Opcode
from fastkv._core.frontend.binary_connection import BinaryConnection
from fastkv.net.peer_address import format_address
from fastkv.service.shards.trial import Finding, Trial, describe_client
from fastkv.wire.client import PINNED_CLIENT_ID, RESERVE_CLIENT_ID, ROUTING_CLIENT_ID, decode_scan_request
from fastkv.wire.watches import decode_watch


class TrialRequests:
    """Passes findings to the trial. Requests on one key never get here, so HELLO must tell who follows MOVED."""

    def __init__(self, trial: Trial) -> None:
        self._trial = trial
        self._doubtful: dict[BinaryConnection, Finding] = {}

    def on_hello(self, connection: BinaryConnection, client_id: str) -> None:
        """Count a client that is not known to follow MOVED."""
        if client_id not in (ROUTING_CLIENT_ID, RESERVE_CLIENT_ID):
            finding = Finding.PINNED_CLIENT if client_id == PINNED_CLIENT_ID else Finding.UNKNOWN_CLIENT
            self._doubtful[connection] = finding
            if self._trial.record is not None:
                self._trial.note(finding, _describe(connection))

    def on_disconnect(self, connection: BinaryConnection) -> None:
        """Release a closed connection."""
        self._doubtful.pop(connection, None)

    def note_open_clients(self) -> None:
        """Count the clients that have connected before the trial."""
        for connection, finding in self._doubtful.items():
            self._trial.note(finding, _describe(connection))

    def on_request(self, connection: BinaryConnection, opcode: int, body: bytes) -> None:
        """Count a request on a range."""
        if self._trial.record is None:
            return
        try:
            found = _classify(opcode, body)
        except ValueError:
            return      # its handler responds with the error
        if found is not None:
            self._trial.note_range(*found, _describe(connection))


def _classify(opcode: int, body: bytes) -> tuple[Finding, bytes, bytes | None] | None:
    if opcode == Opcode.SCAN and not (scan := decode_scan_request(body)).cursor and scan.revision is not None:
        return Finding.SCAN_AT_REVISION, scan.start, scan.end
    if opcode == Opcode.WATCH and not isinstance(watch := decode_watch(body), int):
        return Finding.WATCH, watch.start, watch.end
    return None


def _describe(connection: BinaryConnection) -> str:
    return describe_client(format_address(connection.get_extra_info("peername")), connection.caller.name)
