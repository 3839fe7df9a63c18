"""The compiled encoder of watch events, and the history that watches need."""

import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fastkv._core.grpc.call import Endpoint
from fastkv._core.grpc.events import EventEncoder
from fastkv.config import load_config
from tests.reference import events as reference

LEASES = st.sampled_from([0, 7, (1 << 63) - 1, 1 << 63 | 5000])
RECORDS = st.none() | st.tuples(st.integers(1, 1 << 40), st.integers(1, 300), LEASES, st.binary(max_size=200))
CHANGES = st.lists(st.tuples(st.integers(0, 2), st.binary(min_size=1, max_size=150), RECORDS, RECORDS), max_size=12)


def record(revision, fields):
    return b"" if fields is None else struct.pack("<QQQQ", revision, *fields[:3]) + fields[3]


def notification(changes):
    events, revision = b"", 125
    for step, key, new_fields, prev_fields in changes:
        revision += step
        new, prev = record(revision, new_fields), record(3, prev_fields)
        events += struct.pack("<BBHIIIQ", 1 if new else 2, 0, len(key), len(new), len(prev), 0, revision)
        events += key + prev + new
    return events, revision + 1


@given(CHANGES, st.integers(1, 1500), st.lists(st.tuples(st.integers(123, 130), st.booleans()), min_size=1, max_size=5))
def test_every_watcher_of_a_notification_gets_what_the_reference_encodes(changes, limit_bytes, watchers):
    events, revision = notification(changes)
    encoder = EventEncoder(Endpoint.__new__(Endpoint), limit_bytes)
    for after, fragment in watchers:
        expected = reference.encode(events, after, revision, fragment, limit_bytes)
        assert encoder.encode(events, after, revision, fragment) == expected


def test_watchers_share_one_encoding_and_truncated_events_are_refused():
    events, revision = notification([(0, b"key", (1, 1, 0, b"value"), (1, 1, 0, b""))])
    encoder = EventEncoder(Endpoint.__new__(Endpoint), 1000)
    assert encoder.encode(events, 0, revision, False) is encoder.encode(events, 100, revision, False)
    for length in range(1, len(events)):
        with pytest.raises(ValueError, match="truncated"):
            encoder.encode(events[:length], 0, revision, False)


@pytest.mark.parametrize(
    ("text", "etcd_port", "expected"),
    [("{}", None, 0), ("{}", 2379, 2 << 30), ("history: {disk_bytes: 0}", 2379, 0)],
)
def test_the_etcd_port_keeps_the_history_on_disk_by_default(tmp_path, text, etcd_port, expected):
    (tmp_path / "node.yaml").write_text(text)
    assert load_config(tmp_path / "node.yaml", {}, {"etcd_port": etcd_port}).history.disk_bytes == expected
