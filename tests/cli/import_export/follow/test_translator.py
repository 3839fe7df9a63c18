"""The forms that Redis 7.0 does not replicate, but older or newer servers do."""

from __future__ import annotations

import time

import pytest

from fastkv.cli.import_export.database_choice import DatabaseChoice
from fastkv.cli.import_export.follow.deadlines import HOLD_MS
from fastkv.cli.import_export.follow.errors import Unsupported
from fastkv.cli.import_export.follow.translator import Translator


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
