"""Every Redis command and script function answers boundary arguments, and the connection stays usable."""

import itertools
import random
import re
import select
import socket
from contextlib import closing
from urllib.parse import urlsplit

import pytest

from fastkv.api.redis.dispatch import COMMANDS
from tests.api.redis.real_redis import request
from tests.boundaries.redis_arguments import CONTENT, LUA_FUNCTIONS, TEXTS, command_line, encoded, lua_call
from tests.reference.resp import split_replies
from tests.seeds import seeds

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("Redis boundaries")]

TIMEOUT_S = 60
POLL_S = 0.01
END = b"$10\r\nend of all\r\n"
FAILURE = re.compile(rb"internal error|^-(UNCERTAIN|LOADING|NOTDONE)", re.MULTILINE)
ANY_NUMBER_OF_REPLIES = {
    "subscribe", "psubscribe", "ssubscribe", "unsubscribe", "punsubscribe", "sunsubscribe", "client|reply", "monitor",
}  # fmt: skip
MAY_CLOSE = {"quit", "client|kill"}
CALL = "redis.setresp(tonumber(table.remove(ARGV))) return redis.pcall(unpack(ARGV))"


class Connection:
    def __init__(self, node):
        address = urlsplit(node.redis_url)
        self.node = node
        self.socket = socket.create_connection((address.hostname, address.port), TIMEOUT_S)
        self.is_open = True
        self.id = int(self.exchange(["client", "id"])[0][1:])

    def close(self):
        self.socket.close()

    def exchange(self, *commands, may_block=False):
        """Send commands and reset the connection. Return the replies up to that, or until the connection closes."""
        self.socket.sendall(b"".join(request(encoded(each)) for each in [*commands, ["reset"], ["echo", "end of all"]]))
        received = bytearray()
        while self.is_open and not received.endswith(END):
            if may_block and not select.select([self.socket], [], [], POLL_S)[0]:
                with closing(Connection(self.node)) as other:
                    other.exchange(["client", "unblock", self.id])
                continue
            more = self.socket.recv(1 << 20)
            received += more
            self.is_open = bool(more)
        return split_replies(bytes(received).removesuffix(END).removesuffix(b"+RESET\r\n"))


def shown(commands):
    return [[word if len(word) < 300 else (word[:8], len(word)) for word in encoded(each)] for each in commands]


def check(connection, commands, name="", *, may_block=False):
    """Send commands, check that each has a proper reply, and return the last."""
    replies = connection.exchange(*commands, may_block=may_block)
    described = f"{shown(commands)} -> {[reply[:200] for reply in replies]}"
    assert connection.is_open or (name in MAY_CLOSE and replies), f"the connection was closed: {described}"
    assert len(replies) == len(commands) or name in ANY_NUMBER_OF_REPLIES or not connection.is_open, described
    assert not any(map(FAILURE.search, replies)), described
    return replies[-1] if replies else b""


def wrapped(rng, form, line):
    """Return the commands that execute `line` in this form."""
    hello = [["hello", 3]] * rng.randrange(2)
    if form == "script":
        return [*hello, ["eval", CALL, 0, *line, rng.choice([2, 3])]]
    return [*hello, ["multi"], line, ["exec"]] if form == "multi" else [*hello, line]


@pytest.mark.parametrize("seed", seeds(2, quick=1))
@pytest.mark.parametrize("form", ["direct", "multi", pytest.param("script", marks=pytest.mark.long)])
def test_commands(node, form, seed):
    succeeded = set()
    for command in COMMANDS.values():
        rng = random.Random(f"{command.name} {form} {seed}")
        connection = Connection(node)
        if command.writes or not succeeded:
            assert not [reply for reply in connection.exchange(*CONTENT) if reply.startswith(b"-")]
        for _ in range(50 if seed else 5):
            commands = wrapped(rng, form, command_line(rng, command))
            commands += [["client", "unpause"]] if command.name == "client|pause" else []
            may_block = bool(command.engine and command.engine.timeout_at)
            reply = check(connection, commands, command.name, may_block=may_block)
            if not reply.removeprefix(b"*1\r\n").startswith(b"-"):
                succeeded.add(command.name)
            if not connection.is_open:
                connection.close()
                connection = Connection(node)
        connection.close()
    on_keys = {command.name for command in COMMANDS.values() if command.in_engine}
    assert len(succeeded & on_keys) > 0.75 * len(on_keys), f"the arguments are rarely valid for {on_keys - succeeded}"


@pytest.mark.long
def test_each_odd_text_as_each_argument_of_a_session_command(node):
    """Python parses these arguments, and each of its parsers has its own exceptions."""
    for command in COMMANDS.values():
        rng = random.Random(command.name)
        for line in {tuple(command_line(rng, command)) for _ in range(3 if command.on_session else 0)}:
            for at, text in itertools.product(range(1 + command.name.count("|"), len(line)), TEXTS):
                with closing(Connection(node)) as connection:
                    check(connection, [[*line[:at], text, *line[at + 1 :]]], command.name)


def test_a_cursor_of_thousands_of_digits_is_invalid(node):
    with closing(Connection(node)) as connection:
        assert check(connection, [["scan", "9" * 5000]]) == b"-ERR invalid cursor\r\n"


@pytest.mark.parametrize("seed", seeds(2, quick=1))
@pytest.mark.parametrize("library", LUA_FUNCTIONS)
def test_script_functions(node, library, seed):
    functions = LUA_FUNCTIONS[library].split()
    with closing(Connection(node)) as connection:
        for function in functions:
            assert check(connection, [["eval", f"return type({library}.{function})", 0]]).endswith(b"function\r\n")
            rng = random.Random(f"{library}.{function} {seed}")
            for _ in range((2000 if seed else 100) // len(functions)):
                reply = check(connection, [["eval_ro", lua_call(rng, library, function), 0]])
                assert not reply.startswith(b"-ERR Error compiling"), reply


@pytest.mark.parametrize("offset", ["-1/0", "1/0", "0/0", "-2^63", "2^63"])
def test_struct_unpack_at_an_extreme_offset(node, offset):
    with closing(Connection(node)) as connection:
        reply = check(connection, [["eval", f"return struct.unpack('', 'abc', {offset})", 0]])
    assert reply.startswith((b":", b"-ERR"))
