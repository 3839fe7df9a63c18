"""The forms that Redis 7.0 does not replicate, but older or newer servers do."""

import time
from contextlib import closing
from pathlib import Path

import pytest

from fastkv.api.redis.commands.command_flags import flags_of
from fastkv.api.redis.dispatch import COMMANDS
from fastkv.import_export.database_choice import DatabaseChoice
from fastkv.import_export.follow.deadlines import HOLD_MS
from fastkv.import_export.follow.errors import Unsupported
from fastkv.import_export.follow.translator import (
    IGNORED,
    NEVER_REPLICATED,
    REWRITES,
    SPECIAL,
    VERBATIM,
    Translator,
)
from tests.api.redis.real_redis import REDIS_8, REFERENCE, RealRedis


def translate(text: str) -> str:
    change = Translator(DatabaseChoice(), 0).translate(text.encode().split(), 0)
    return "; ".join(b" ".join(command).decode() for _, command in change.writes)


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("PEXPIREAT k 7 GT", f"PEXPIREAT k {HOLD_MS + 7}"),
        (f"PEXPIREAT k {2**63 - 1}", f"PEXPIREAT k {2 * HOLD_MS - 1}"),
        ("expire k 2", f"PEXPIREAT k {HOLD_MS + 7000}"),
        ("SETEX k 2 v", f"SET k v PXAT {HOLD_MS + 7000}"),
        ("SET k v NX px 2", f"SET k v PXAT {HOLD_MS + 5002}"),
        ("SET k v IFEQ ex KEEPTTL", "SET k v KEEPTTL"),
        ("MSETEX 2 a 1 b 2 NX PXAT 7", f"SET a 1 PXAT {HOLD_MS + 7}; SET b 2 PXAT {HOLD_MS + 7}"),
        ("RESTORE k 7 payload ABSTTL FREQ 1", f"RESTORE k {HOLD_MS + 7} payload REPLACE ABSTTL"),
        ("RESTORE k 0 payload", "RESTORE k 0 payload REPLACE ABSTTL"),
        ("HGETDEL k FIELDS 2 a b", "HDEL k a b"),
        ("SET k v IFEQ", "SET k v"),
        ("MSETEX 1 a 1 EX 9 PXAT 7", f"SET a 1 PXAT {HOLD_MS + 7}"),
        ("XADD s KEEPREF MAXLEN = 3 LIMIT 5 4-0 LIMIT v", "XADD s KEEPREF MAXLEN = 3 4-0 LIMIT v"),
        ("XACKDEL s ids ids 2 1 2 acked", "XACKDEL s ids acked IDS 2 1 2"),
        ("SCRIPT LOAD return", ""),
    ],
)
def test_rewrites(command: str, expected: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time, "time_ns", lambda: 5 * 10**9)
    assert translate(command) == expected


@pytest.mark.parametrize(
    ("command", "cause"),
    [
        ("EVAL return 0", "lua-replicate-commands"),
        ("SET k v IFEQ KEEPTTL", "ambiguous"),
        ("XADD s ACKED IDMP producer 1 * f v", "IDMP"),
        pytest.param("SUNIONSTORE" + " k" * 7000, "over 7,000 arguments", id="long"),
        ("SET k v EX", "arguments are invalid"),
        ("MSETEX 9999999999 k v", "arguments are invalid"),
        ("SELECT x", "arguments are invalid"),
    ],
)
def test_unsupported_commands(command: str, cause: str) -> None:
    with pytest.raises(Unsupported, match=cause):
        translate(command)


@pytest.mark.parametrize(
    ("options", "warns"),
    [("MAXLEN 5 acked", True), ("DELREF MINID = 1", True), ("DELREF MINID 1", False), ("ACKED", False), ("", False)],
)
def test_a_trim_that_redis_replicates_inexactly_has_a_warning(options: str, warns: bool) -> None:
    change = Translator(DatabaseChoice(), 0).translate(f"XADD s {options} 1-1 ACKED MAXLEN".encode().split(), 0)
    assert bool(change.warning) == warns


def test_the_translator_knows_every_write_command() -> None:
    supported = {name.upper(): command for name, command in COMMANDS.items() if not command.remedy}
    writes = {name for name, command in supported.items() if command.writes or "write" in flags_of(command)}
    writes = {name for name in writes if not name.startswith(b"JSON.")}
    known = [*REWRITES, *SPECIAL, *VERBATIM, *NEVER_REPLICATED]
    missing = writes - {*known, *IGNORED}
    assert not missing, f"add {sorted(missing)} to VERBATIM, REWRITES or NEVER_REPLICATED in follow/translator.py"
    assert sorted(known) == sorted(writes - IGNORED), "a name is listed twice, or is not a write command"


WRITES_IN_ANOTHER_FORM = """
RPUSH l 1 2 3 4 5 6 7; BLPOP l 0; BRPOP l 0; BLMPOP 0 1 l LEFT; LMPOP 1 l LEFT; BLMOVE l m LEFT LEFT 0; BRPOPLPUSH l m 0
ZADD z 1 a 2 b 3 c 4 d; BZPOPMIN z 0; BZPOPMAX z 0; BZMPOP 0 1 z MIN; ZMPOP 1 z MIN; GEOADD z 1 1 a
XADD x 1 f v; XGROUP CREATE x g 0; XREADGROUP GROUP g c STREAMS x >; XAUTOCLAIM x g d 0 0
SADD s a b c; SPOP s; SPOP s 2; INCRBYFLOAT k 1.5; HINCRBYFLOAT h f 1.5; GETEX k EX 5000; GETDEL k; FCALL put 1 k
""".strip().replace("\n", "; ").split("; ")
LIBRARY = b"#!lua name=l\nredis.register_function('put', function(keys) return redis.call('SET', keys[1], 1) end)"


@pytest.mark.long
@pytest.mark.parametrize("program", [pytest.param(p, marks=pytest.mark.needs(p)) for p in (REFERENCE, REDIS_8)])
def test_redis_replicates_these_writes_in_another_form(program: str, tmp_path: Path) -> None:
    commands = [each.encode().split() for each in WRITES_IN_ANOTHER_FORM]
    assert {command[0] for command in commands} >= NEVER_REPLICATED.keys()
    options = ("--appendonly", "yes", "--appendfsync", "always")        # that file gets the same commands as a replica
    with closing(RealRedis(tmp_path, options=options, program=program)) as redis:
        for command in [b"FUNCTION", b"LOAD", LIBRARY], *commands:
            assert not redis(*command).startswith(b"-"), command
    (log,) = tmp_path.glob("appendonlydir/*.incr.aof")
    words = set(log.read_bytes().upper().split())
    assert {b"LPOP", b"XCLAIM", b"SREM"} <= words
    assert words & NEVER_REPLICATED.keys() == set()
