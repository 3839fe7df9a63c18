"""The reference for `fastkv._core.grpc.events`: the same responses, built with the protobuf library."""

from fastkv.api.etcd.schema import pb
from fastkv.wire.watches import decode_events


def _key_value(key, record):
    return pb.KeyValue(
        key=key, value=record.value, create_revision=record.create_revision, mod_revision=record.mod_revision,
        version=record.version, lease=record.lease if record.lease < 1 << 63 else 0,
    )  # fmt: skip


def _event(event):
    prev = _key_value(event.key, event.prev) if event.prev else None
    if event.record:
        return pb.Event(kv=_key_value(event.key, event.record), prev_kv=prev)
    return pb.Event(type=pb.EventType.DELETE, kv=pb.KeyValue(key=event.key, mod_revision=event.revision), prev_kv=prev)


def encode(events, after, revision, fragment, limit_bytes):
    """Return what `EventEncoder.encode` does, for an endpoint whose IDs and term are 0."""
    parts = []
    for event in (_event(each) for each in decode_events(events) if each.revision > after):
        is_same_revision = bool(parts) and parts[-1][1].events[-1].kv.mod_revision == event.kv.mod_revision
        fits = bool(parts) and pb.WatchResponse(events=[*parts[-1][1].events, event]).ByteSize() <= limit_bytes
        if not fits and (fragment or not is_same_revision):
            if is_same_revision:
                parts[-1][1].fragment = True
            parts.append((None if is_same_revision else event.kv.mod_revision - 1, pb.WatchResponse()))
        parts[-1][1].events.append(event)
        parts[-1][1].header.revision = event.kv.mod_revision
    if parts:
        parts[-1][1].header.revision = revision
    return [(before, response.SerializeToString()) for before, response in parts]
