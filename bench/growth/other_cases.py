"""Every method of etcd's API and every opcode of the binary protocol, whose service the HTTP API shares.

For etcd, the complexities follow from its design: keys are in B-trees, and a range counts all its keys, whatever its
limit. An opcode has the complexity of the same operation in etcd or Redis.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from bench.growth.cases import Case, Growth, Step, redis

CONSTANT, LOGARITHMIC, LINEAR = Growth.CONSTANT, Growth.LOGARITHMIC, Growth.LINEAR


def rpc(method: str, **fields: Any) -> Step:
    """Return a call of etcd's API. Later steps can name the fields of its response, and its `{revision}`."""
    return Step("etcd", method, (), fields)


def op(opcode: str, method: str, *arguments: Any, **fields: Any) -> Step:
    """Return a call of the Python client that sends this opcode. Later steps can name its `{result}`."""
    return Step("native", opcode, (method, *arguments), fields)


def admin(action: str, **fields: Any) -> Step:
    """Return an action of the opcode ADMIN."""
    return op(f"ADMIN:{action}", "admin", {"do": action, **fields})


def case(growth: Growth, about: str, *steps: Step, setup: Sequence[Step] = (), is_on_store: bool = False) -> Case:
    """Return a case that is named after its operations."""
    operations = " ; ".join(dict.fromkeys(step.operation for step in steps))
    return Case(f"{steps[0].api} {operations} {about}".strip(), growth, steps, setup, is_on_store)


def old_read(about: str, read: Step) -> Case:
    """Return a case that reads the key `old` at a `{revision}` that many changes have followed."""
    return replace(case(LOGARITHMIC, about, read, setup=[rpc("KV/Put", key="old"), *_MANY_KEYS]), shares_setup=True)


_STRING = {"key": "{string}", "range_end": "{string}~"}
_PREFIX = {"key": "{prefix}", "range_end": "{prefix}~"}
_LONG_KEY = redis("SET copy {value}")
_WRITE_KEYS = """EVAL 'for i = 1, ARGV[1] do redis.call("SET", KEYS[1] .. i, ARGV[2]) end' 1 keys{n}: {n} {i}"""
_MANY_KEYS = redis(_WRITE_KEYS)
_GRANT = rpc("Lease/LeaseGrant", TTL=1000)
_REVOKE = rpc("Lease/LeaseRevoke", ID="{ID}")

ETCD = [
    case(LINEAR, "of a value", rpc("KV/Range", key="{string}")),
    case(CONSTANT, "keys_only of a value", rpc("KV/Range", key="{string}", keys_only=True)),
    case(CONSTANT, "keys_only of a range with a value", rpc("KV/Range", **_STRING, keys_only=True)),
    case(CONSTANT, "count_only of a value", rpc("KV/Range", **_STRING, count_only=True)),
    case(LOGARITHMIC, "of one key among many", rpc("KV/Range", key="{prefix}{member}")),
    old_read("before many changes", rpc("KV/Range", key="old", revision="{revision}")),
    old_read("of a range before many changes", rpc("KV/Range", key="old", range_end="old~", revision="{revision}")),
    case(LINEAR, "of many keys", rpc("KV/Range", **_PREFIX)),
    case(LINEAR, "with a limit", rpc("KV/Range", **_PREFIX, limit=10)),
    case(Growth.LINEARITHMIC, "sorted", rpc("KV/Range", **_PREFIX, sort_order="DESCEND", sort_target="VALUE")),
    case(LINEAR, "of a value", rpc("KV/Put", key="key", value="{value}", prev_kv=True)),
    case(CONSTANT, "over a value", rpc("KV/Put", key="copy", value="x"), setup=_LONG_KEY),
    case(CONSTANT, "with a large lease", rpc("KV/Put", key="key", lease="{lease}"), rpc("KV/DeleteRange", key="key")),
    case(CONSTANT, "of a value", rpc("KV/DeleteRange", key="copy"), setup=_LONG_KEY),
    case(LINEAR, "of many keys", rpc("KV/DeleteRange", key="keys{n}:", range_end="keys{n};"), setup=_MANY_KEYS),
    case(CONSTANT, "on a value's version", rpc("KV/Txn", compare=[{"key": "{string}", "version": 1}])),
    case(LINEAR, "on many versions", rpc("KV/Txn", compare=[{**_PREFIX, "result": "GREATER", "version": 0}])),
    case(CONSTANT, "that writes", rpc("KV/Txn", success=[{"request_put": {"key": "key"}}])),
    case(LINEAR, "", rpc("KV/Put", key="key"), rpc("KV/Compact", revision="{revision}"), is_on_store=True),
    case(CONSTANT, "of a value", rpc("Watch/Watch", create_request={"key": "{string}"})),
    case(LOGARITHMIC, "of many keys", rpc("Watch/Watch", create_request=_PREFIX)),
    case(CONSTANT, "", _GRANT, _REVOKE),
    case(CONSTANT, "", rpc("Lease/LeaseKeepAlive", ID="{lease}"), rpc("Lease/LeaseTimeToLive", ID="{lease}")),
    case(LINEAR, "with keys", rpc("Lease/LeaseTimeToLive", ID="{lease}", keys=True)),
    case(LINEAR, "", rpc("Lease/LeaseLeases"), is_on_store=True),
    case(CONSTANT, "", rpc("Lock/Lock", name="lock{i}", lease="{lease}"), rpc("Lock/Unlock", key="{key}")),
    case(
        CONSTANT, "",
        rpc("Election/Campaign", name="election{i}", lease="{lease}"), rpc("Election/Proclaim", leader="{leader}"),
        rpc("Election/Leader", name="election{i}"), rpc("Election/Observe", name="election{i}"),
        rpc("Election/Resign", leader="{leader}"),
    ),
    case(CONSTANT, "", rpc("Cluster/MemberList"), rpc("Maintenance/Status"), rpc("Maintenance/Alarm")),
    case(CONSTANT, "", rpc("Health/Check"), rpc("Health/Watch")),
    case(LINEAR, "", rpc("Maintenance/Hash"), rpc("Maintenance/HashKV"), is_on_store=True),
    case(LINEAR, "", rpc("Maintenance/Snapshot"), is_on_store=True),
    case(LINEAR, "", rpc("Maintenance/Defragment"), is_on_store=True),
]  # fmt: skip

NATIVE = [
    case(LINEAR, "of a value", op("GET", "get", "{string}")),
    case(CONSTANT, "of one key among many", op("GET", "get", "{prefix}{member}")),
    old_read("before many changes", op("GET", "get", "old", revision="{revision}")),
    case(LINEAR, "of a value", op("PUT", "put", "key", "{value}")),
    case(CONSTANT, "over a value", op("PUT", "put", "copy", "x"), setup=_LONG_KEY),
    case(CONSTANT, "", op("PUT", "put", "key", "x", ttl=1000), op("INCR", "incr", "number")),
    case(CONSTANT, "of a value", op("DELETE", "delete", "copy"), setup=_LONG_KEY),
    case(CONSTANT, "to a value", op("APPEND_VALUE", "append", "{string}", "x")),
    case(LINEAR, "", op("GET_AND_SET", "get_and_set", "key", "{value}"), op("GET_AND_DELETE", "get_and_delete", "key")),
    case(LINEAR, "of many keys", op("DELETE_RANGE", "delete_prefix", "keys{n}:"), setup=_MANY_KEYS),
    case(LINEAR, "of many keys", op("SCAN", "scan", "{prefix}")),
    case(LOGARITHMIC, "with a limit", op("SCAN", "scan", "{prefix}", limit=10, reverse=True)),
    case(CONSTANT, "keys_only of a value", op("SCAN", "scan", "{string}", keys_only=True)),
    case(CONSTANT, "on a value's revision", op("TXN", "put_if_exists", "{string}")),
    case(LOGARITHMIC, "of many keys", op("WATCH", "watch", prefix="{prefix}")),
    case(CONSTANT, "", op("LEASE", "grant", 1000), op("LEASE", "revoke", "{result}")),
    case(CONSTANT, "keep-alive", op("LEASE", "keep_alive", "{lease}")),
    case(Growth.LINEARITHMIC, "with keys", op("LEASES", "leases", "{lease}")),
    case(LINEAR, "", op("LEASES", "leases"), is_on_store=True),
    case(CONSTANT, "", op("STATUS", "status"), admin("members"), admin("quotas"), admin("settings")),
    case(CONSTANT, "", admin("quota", db=3, bytes="1GiB"), admin("quota", db=3, bytes=0)),
    case(LINEAR, "", admin("usage", prefix="{prefix}")),
]

OMITTED = {
    "it uses neither keys nor the store": """
        Auth HELLO PING SESSION LOG SHARD ADMIN:rules ADMIN:access ADMIN:slowlog ADMIN:clients ADMIN:configure
        ADMIN:backup_saved ADMIN:backup_claim ADMIN:trial""",
    "it changes the cluster": """
        Cluster/MemberAdd Cluster/MemberRemove Cluster/MemberUpdate Cluster/MemberPromote Maintenance/MoveLeader
        ADMIN:add ADMIN:promote ADMIN:remove ADMIN:update ADMIN:transfer ADMIN:shard
        ADMIN:site_switch ADMIN:site_promote ADMIN:site_rejoin""",
    "it samples for a given time": "ADMIN:hotkeys",
    "etcd's method has the same implementation": "BACKUP COMPACT ADMIN:defrag",
}
"""The operations without a case, by reason. A service stands for all its methods."""
