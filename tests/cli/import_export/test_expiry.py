"""TTLs and leases on their way through `fastkv export` and `fastkv import`."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import Result

from fastkv.client import AsyncClient, Client, Item, connect
from fastkv.import_export.records import to_base64
from tests.cli.in_process import run
from tests.framework.clients import binary_client, cli_environment
from tests.framework.security import add_user, running_secure_cluster

pytestmark = pytest.mark.e2e


@pytest.fixture
def kv(one_node: str) -> Iterator[Client]:
    with connect(one_node) as client:
        yield client
        client.delete_prefix("moved/")


def imported(endpoint: str, content: str, *options: str) -> Result:
    return run("import", "-", *options, "--endpoints", endpoint, stdin=content.encode())


def ttls(kv: Client) -> list[float | None]:
    """Return the TTLs in key order, rounded to a thousand seconds."""
    return [item.ttl and round(item.ttl, -3) for item in kv.scan("moved/")]


@pytest.mark.parametrize("options", [(), ("--format", "csv"), ("--format", "csv", "--raw")], ids=" ".join)
def test_ttls_survive_and_leases_become_ttls(kv: Client, one_node: str, tmp_path: Path, options: tuple[str]) -> None:
    file, lease = str(tmp_path / "export"), kv.grant(2000)
    kv.put("moved/leased", "=1", lease=lease)
    kv.put("moved/permanent", "007")
    kv.put("moved/ttl", b"\xff", ttl=5000)
    assert run("export", "moved/", file, *options, "--endpoints", one_node).exit_code == 0
    assert run("import", file, "--endpoints", one_node).exit_code == 0
    assert kv.get("moved/leased").lease == lease

    kv.delete_prefix("moved/")
    result = run("import", file, "--endpoints", one_node)
    assert (result.exit_code, result.stdout) == (0, "3 new, 0 replaced, 0 unchanged, 0 refused\n")
    assert result.stderr == "warning: 1 entry: the lease is not imported; the key expires when the lease would have\n"
    assert [item.value for item in kv.scan("moved/")] == [b"=1", b"007", b"\xff"]
    assert ttls(kv) == [2000, None, 5000]
    kv.revoke(lease)


def test_a_lock_that_was_exported_while_held_expires(kv: Client, one_node: str) -> None:
    with kv.lock("exported", ttl=2000) as lock:
        exported = run("export", "fastkv/lock/exported#", "--endpoints", one_node).stdout
        key = lock.key
    assert imported(one_node, exported).exit_code == 0
    assert round(kv.get_and_delete(key).ttl or 0, -3) == 2000


def test_a_lock_in_an_export_of_an_earlier_release_expires(kv: Client, one_node: str) -> None:
    keys = ["fastkv/lock/old#held/0", "fastkv/queue/old#taken/01", "fastkv/queue/old#item/01"]
    revision = kv.put("moved/mark", "")
    result = imported(one_node, "\n".join(json.dumps({"key": key, "value": "host:1"}) for key in keys))
    assert (result.exit_code, "2 entries: a lock or similar key has no TTL" in result.stderr) == (0, True)
    for key, expires in zip(keys, [True, True, False], strict=True):
        with kv.watch(key, after=revision) as changes:      # the key itself may have expired by now
            assert bool(next(changes).item.deadline_ms) == expires
        kv.delete(key)


def test_a_key_whose_deadline_has_passed_is_not_revived(kv: Client, one_node: str) -> None:
    result = imported(one_node, "key,value,ttl,expires_at\nmoved/a,1,5000,2001-02-03T04:05:06Z\n", "--json")
    report = json.loads(result.stdout)
    assert (result.exit_code, report["new"], report["skipped"]) == (0, 0, 1)
    assert report["warnings"] == [{"entries": 1, "warning": "skipped: already expired"}]
    assert ttls(kv) == []


@pytest.mark.parametrize(
    ("options", "status", "expected"),
    [
        ((), 1, []),
        (("--leased", "skip"), 0, []),
        (("--leased", "permanent"), 0, [None]),
        (("--lease-ttl", "1h"), 0, [4000]),
    ],
)
def test_a_leased_key_from_etcd_is_permanent_only_on_request(
    kv: Client, one_node: str, options: tuple[str], status: int, expected: list[float | None]
) -> None:
    response = {"header": {}, "kvs": [{"key": to_base64(b"moved/a"), "value": "MQ==", "lease": 77}], "count": 1}
    result = imported(one_node, json.dumps(response), *options)
    assert (result.exit_code, "--lease-ttl" in result.stderr, ttls(kv)) == (status, status == 1, expected)


def test_an_import_does_not_make_stored_keys_permanent_silently(kv: Client, one_node: str) -> None:
    lease = kv.grant(2000)
    kv.put("moved/leased", "holder", lease=lease)
    kv.put("moved/ttl", "1", ttl=2000)
    result = imported(one_node, "moved/leased,other\nmoved/ttl,1\n", "--replace")
    assert (result.exit_code, result.stdout) == (1, "0 new, 1 replaced, 0 unchanged, 1 refused\n")
    assert "attached to a lease" in result.stderr
    assert "becomes permanent" in result.stderr
    assert (kv.get("moved/leased").lease, kv.get("moved/ttl").ttl) == (lease, None)
    kv.revoke(lease)


@pytest.mark.parametrize(
    ("leased", "races", "counts", "value"),
    [
        pytest.param(True, 1, "0 replaced, 0 unchanged, 1 refused", b"other", id="lock"),
        pytest.param(False, 2, "1 replaced, 0 unchanged", b"imported", id="plain_write"),
        pytest.param(False, 1000, "0 replaced, 0 unchanged, 1 refused", b"other", id="endless_writes"),
    ],
)
def test_a_key_that_is_written_between_the_read_and_the_write(
    kv: Client, one_node: str, monkeypatch: pytest.MonkeyPatch, leased: bool, races: int, counts: str, value: bytes
) -> None:
    lease, get, remaining = kv.grant(2000), AsyncClient.get, iter(range(races))

    async def get_then_write(client: AsyncClient, key: bytes) -> Item:
        item = await get(client, key)
        if key == b"moved/raced" and next(remaining, None) is not None:
            await client.put(key, "other", lease=lease if leased else None)
        return item

    with monkeypatch.context() as patched:
        patched.setattr(AsyncClient, "get", get_then_write)
        result = imported(one_node, "moved/a,1\nmoved/b,1\nmoved/raced,imported\nmoved/z,1\n", "--replace")
    stored = kv.get("moved/raced")
    assert (stored.value, stored.lease) == (value, lease if leased else 0)
    assert result.stdout.startswith(f"3 new, {counts}")
    kv.revoke(lease)


def test_only_the_default_csv_is_escaped(kv: Client, one_node: str) -> None:
    kv.put_many({"moved/a": "=A1", "moved/b": "Genève"})
    command = ("export", "moved/", "--format", "csv", "--endpoints", one_node)
    assert run(*command).stdout_bytes.decode() == '\ufeff"=""key""",value\nmoved/a,"=""=A1"""\nmoved/b,Genève\n'
    assert run(*command, "--raw").stdout_bytes.decode() == "key,value\nmoved/a,=A1\nmoved/b,Genève\n"


def test_a_user_of_one_prefix_keeps_ttls_too(tmp_path: Path) -> None:
    with running_secure_cluster(tmp_path, 1, tls=False, in_process=True) as (node,), binary_client(node) as kv:
        add_user([node], "mover", read=["moved/*"], write=["moved/*"])
        kv.put("moved/leased", "1", lease=kv.grant(2000))
        kv.put("moved/ttl", "1", ttl=5000)
        env = cli_environment(node, "mover")
        exported = run("export", "moved/", env=env).stdout_bytes
        kv.delete("moved/leased")
        kv.put("moved/ttl", "1", ttl=1000)
        result = run("import", "-", "--replace", stdin=exported, env=env)
        assert result.stdout == "0 new, 1 replaced, 0 unchanged, 1 refused\n"
        assert ttls(kv) == [5000]
