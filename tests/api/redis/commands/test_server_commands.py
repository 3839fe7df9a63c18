"""A server command does something true, or fails and names its replacement."""

import re

import pytest

from fastkv.api.redis.dispatch import COMMANDS
from tests.cli.in_process import run as run_cli


@pytest.mark.parametrize("command", ["save", "bgsave", "bgsave schedule", "lastsave"])
def test_a_backup_script_is_not_told_that_a_file_was_saved(conn, command):
    assert re.match("ERR .* is not supported; .*`fastkv snapshot save FILE`", str(conn(command)))
    assert b"rdb_last" not in conn("info persistence")


def test_the_advice_names_existing_commands():
    named = set(re.findall(r"`fastkv ([a-z ]+)", " ".join(command.remedy for command in COMMANDS.values())))
    assert "defrag" in named
    for words in named:
        assert f"{words.strip()} [OPTIONS]" in run_cli(*words.split(), "--help").output


@pytest.mark.parametrize("command", ["bgsave", "config rewrite"])
def test_an_unsupported_command_fails_its_transaction(served, command):
    replies = served.connect().replies("multi", "set k v", command, "exec", "get k")
    assert replies == [b"OK", b"QUEUED", "ERR", "EXECABORT", None]


def test_a_script_is_not_told_that_a_session_command_is_unknown(conn):
    for name, command in COMMANDS.items():
        if command.engine is None and b"|" not in name and name not in (b"info", b"pubsub"):
            assert "not allowed from script" in str(conn("eval", "return redis.call(ARGV[1])", 0, name)), name
