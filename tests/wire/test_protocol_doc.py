"""docs/protocol.md says what the code does: its example bytes, its tables of numbers, and its smallest client."""

import re
import socket
import threading
from enum import IntEnum
from pathlib import Path
from typing import Any

import pytest

from fastkv._core.codes import (
    MAX_KEY_BYTES,
    SESSION_WINDOW,
    CommandFlag,
    Consistency,
    FrameFlag,
    Kind,
    Opcode,
    ScanFlag,
    Status,
)
from fastkv._core.frontend.frames import FrameReader, encode_frame
from fastkv.raft import messages
from fastkv.wire.client import (
    CLIENT_ROLE,
    MAGIC,
    decode_hello,
    decode_scan_page,
    encode_get,
    encode_hello_reply,
    encode_record,
)
from tests import failures_page
from tests.fixtures.release import frames
from tests.wire.examples import (
    ANSWER,
    EXAMPLES,
    HELLO_ANSWER,
    PUT,
    RECORD,
    SCAN_ANSWER,
    u64,
)

PAGE = "".join((Path(__file__).parents[2] / name).read_text() for name in ("docs/protocol.md", "fastkv/wire/README.md"))


WRITTEN = [
    (name, bytes.fromhex(re.sub(r"#.*", "", block)))
    for name, block in re.findall(r"^```hex (\S+)\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)
]


def test_every_example_is_named_once_and_checked() -> None:
    assert {"hello", "put", "get"} <= dict(WRITTEN).keys() <= EXAMPLES.keys()
    assert PAGE.count("```hex") == len(dict(WRITTEN))


@pytest.mark.parametrize("name", sorted(EXAMPLES.keys() - dict(WRITTEN).keys()))
def test_a_frame_that_the_page_omits_is_encoded_as_recorded(name: str) -> None:
    assert frames()[name].hex(" ") == EXAMPLES[name].hex(" ")
    assert len(FrameReader(4096).feed(EXAMPLES[name])) == 1


@pytest.mark.parametrize(("name", "written"), WRITTEN, ids=[name for name, _ in WRITTEN])
def test_example_is_what_the_code_sends(name: str, written: bytes) -> None:
    assert written.hex(" ") == EXAMPLES[name].hex(" ")
    assert len(FrameReader(4096).feed(written)) == 1


def test_byte_counts_in_comments_are_correct() -> None:
    counted = re.findall(r"^```hex (\S+)\n.*# (\d+) bytes", PAGE, re.MULTILINE)
    assert len(counted) == len(WRITTEN)
    assert {name: int(nbytes) for name, nbytes in counted}.items() <= {
        name: len(frame) - 16 for name, frame in EXAMPLES.items()
    }.items()


def test_scan_answer_is_a_page() -> None:
    page = decode_scan_page(SCAN_ANSWER)
    assert (page.revision, page.items, page.cursor) == (7, [(b"color", RECORD)], u64(42) + b"color")


# -- numbers ---------------------------------------------------------------------------------------------------------


def rows(heading: str) -> dict[str, int]:
    """Name and number of each row of the table whose first two columns are headed so."""
    table = re.search(rf"^\| {heading} \|.*\n\|[-|]+\|\n((?:\|.*\n)+)", PAGE, re.MULTILINE)
    assert table, heading
    cells = [[cell.strip() for cell in row.split("|")[1:3]] for row in table[1].splitlines()]
    return {name.removeprefix("[").partition("]")[0]: int(number, 0) for name, number in cells}


def members(enum: type[IntEnum]) -> dict[str, int]:
    return {name: member.value for name, member in enum.__members__.items()}


@pytest.mark.parametrize(
    ("heading", "enum"),
    [
        (r"opcode \| number", Opcode),
        (r"flag \| bit", FrameFlag),
        (r"command flag \| bit", CommandFlag),
        (r"consistency \| number", Consistency),
        (r"entry kind \| number", Kind),
    ],
)
def test_table_has_every_number(heading: str, enum: type[IntEnum]) -> None:
    assert rows(heading) == members(enum)


def test_every_status_is_among_the_error_codes() -> None:
    assert {(status.value, status.name) for status in Status if status != Status.OK} == failures_page.TCP


def test_table_has_every_kind_of_message() -> None:
    kinds = {name: value for name, value in vars(messages).items() if name.isupper() and isinstance(value, int)}
    assert kinds.pop("TRANSFERRED") == 1        # no kind, but what a VOTE may have as context
    assert rows(r"kind \| number") == kinds


def test_numbers_in_the_text() -> None:
    assert f"REVERSE 0x{ScanFlag.REVERSE:02X}" in PAGE
    assert f"KEYS_ONLY 0x{ScanFlag.KEYS_ONLY:02X}" in PAGE
    assert f'`{MAGIC.hex(" ")}`, "{MAGIC.decode()}"' in PAGE
    assert f"| a key | 1 to {MAX_KEY_BYTES} |" in PAGE
    assert f"more than {SESSION_WINDOW} below" in PAGE


# -- the smallest client ---------------------------------------------------------------------------------------------


def serve_one(listener: socket.socket, heard: list[tuple[int, bytes]]) -> None:
    """A server of one connection that knows one key, with the package's own codecs."""
    connection, _ = listener.accept()
    reader = FrameReader(4096)
    with connection:
        while data := connection.recv(4096):
            for opcode, _, _, request_id, body in reader.feed(data):
                heard.append((opcode, body))
                found = (Status.OK, encode_record(RECORD)) if body[4:] == b"color" else (Status.KEY_NOT_FOUND, b"")
                answers = {
                    Opcode.HELLO: (Status.OK, encode_hello_reply(HELLO_ANSWER)),
                    Opcode.PUT: (Status.OK, u64(7)),
                    Opcode.GET: found,
                }
                status, answer = answers[Opcode(opcode)]
                connection.sendall(encode_frame(opcode, ANSWER, status, request_id, answer))


def test_smallest_client_speaks_the_protocol() -> None:
    source = re.search(r"^```python\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)
    assert source
    assert "fastkv" not in source[1]
    names: dict[str, Any] = {}
    exec(source[1], names)
    heard: list[tuple[int, bytes]] = []
    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = threading.Thread(target=serve_one, args=(listener, heard))
        server.start()
        client = names["MinimalClient"](*listener.getsockname())
        assert client.put(b"color", b"blue") == 7
        assert client.get(b"color") == b"blue"
        assert client.get(b"colour") is None
        client.stream.close()
        client.socket.close()
        server.join(timeout=60)
    assert not server.is_alive()
    (_, hello), *requests = heard
    assert decode_hello(hello).role == CLIENT_ROLE
    assert requests == [(Opcode.PUT, PUT), (Opcode.GET, encode_get(b"color")), (Opcode.GET, encode_get(b"colour"))]
