"""Watches of the binary protocol: none outlives its connection, and none that has ended is kept."""

from pathlib import Path

from fastkv._core.codes import Opcode, Status
from fastkv.wire.watches import WatchRequest, encode_watch
from tests.api.binary.raw import RawClient
from tests.framework.in_process import running_node

EVERYTHING = encode_watch(WatchRequest(b"", b""))


def test_a_replaced_refused_or_disconnected_watch_leaves_no_state(tmp_path: Path) -> None:
    with running_node(tmp_path, limits={"watches": 1}) as node:
        client = RawClient(node)
        statuses = [client.ask(Opcode.WATCH, EVERYTHING, request_id)[0] for request_id in (7, 7, 8)]
        assert statuses == [Status.OK, Status.OK, Status.TOO_MANY_WATCHES]
        assert [list(watches) for watches in node.runtime.binary._watches._open.values()] == [[7]]
        client.stream.close()
        node.until(lambda: not len(node.runtime.node.watches))
