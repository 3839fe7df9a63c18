"""READONLY: reads that the node answers by itself, and that still show what their connection has written."""

import pytest

from tests.api.redis.client import pack

READS = {"GET k": b"v", "MGET k nothing": [b"v", None], "TTL k": -1}


@pytest.mark.parametrize("read", READS)
@pytest.mark.parametrize("setting", ["linearizable", "stale"])
def test_the_setting_and_the_connection_select_the_consistency(share, setting, read):
    served = share(server={"redis_reads": setting})
    served.connect().replies("SET k v")
    with served.failing_reads():
        answers = served.connect().replies(read, "READWRITE", read, "READONLY", read, "RESET", read)
    at_first = READS[read] if setting == "stale" else "NOTDONE"
    assert answers == [at_first, b"OK", "NOTDONE", b"OK", READS[read], b"RESET", at_first]


@pytest.mark.parametrize("read", READS)
@pytest.mark.parametrize("write", [["SET k v"], ["MSET k v"], ["MULTI", "SET k v", "EXEC"], ["FLUSHALL"]])
def test_the_first_read_after_a_write_is_confirmed(served, write, read):
    """A follower may answer a write before it has applied it."""
    has_read, has_not = served.connect(), served.connect()
    has_not.replies("READONLY", *write)
    has_read.replies("READONLY", *write)
    (found,) = has_read.replies(read)
    with served.failing_reads():
        assert has_read.replies(read) == [found]
        assert has_not.replies(read, read) == ["NOTDONE"] * 2


def test_a_pipeline_of_long_values_is_answered_completely(share):
    served = share(limits={"output_bytes": 1 << 20})
    client, value = served.connect(), b"x" * 100_000
    client.send("READONLY", pack(("SET", "k", value)), *["GET k"] * 500)
    assert client.answers(502) == [b"OK", b"OK", *[value] * 500]
