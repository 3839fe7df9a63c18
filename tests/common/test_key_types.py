"""Only Redis' SET, or a put that asks for it, changes a key's type."""

import asyncio

import pytest

from fastkv import AsyncClient, Transaction
from fastkv.errors import PartlyDone, RequestError, Unsupported, WrongType
from fastkv.import_export.conditional_puts import ConditionalPuts
from tests.cli.in_process import run
from tests.framework.apis import Redis
from tests.framework.clients import binary_client, redis_client
from tests.framework.in_process import running_node

KEYS = "document", "list"


@pytest.fixture
def node(cluster):
    """Return a follower of a cluster that has a document and a list, each with a TTL."""
    with redis_client(cluster.leader()) as client:
        client.execute_command("JSON.SET", "document", "$", "[1]")
        client.rpush("list", "job")
        for key in KEYS:
            client.expire(key, 3600)
    return cluster.followers()[0]


def stored(node):
    with binary_client(node) as kv:
        return {item.key.decode(): (item.type, item.ttl is not None) for item in kv.scan()}


UNCHANGED = {"document": ("json", True), "list": ("list", True)}
REPLACED = dict.fromkeys(KEYS, ("string", False))


def test_a_put_keeps_the_type_except_in_redis(node, api):
    with api(node) as client:
        for key in KEYS:
            if api is Redis:
                client.put(key, b"[2]")
                continue
            with pytest.raises(RequestError, match="wrong type"):
                client.put(key, b"[2]")
            with pytest.raises(RequestError, match="wrong type"):
                client.transact({"earlier": "step", key: "[2]"})
    assert stored(node) == (REPLACED if api is Redis else UNCHANGED)


def test_no_write_of_the_library_changes_the_type(node):
    with binary_client(node) as kv:
        for key in KEYS:
            with pytest.raises(WrongType):
                kv.put(key, "[2]", if_revision=kv.get(key).revision)
            with pytest.raises(WrongType):
                kv.get_and_set(key, "[2]")
        with pytest.raises(PartlyDone) as partly:
            kv.put_many(dict.fromkeys((*KEYS, "new"), "[2]"))
        assert sorted(partly.value.not_done) == [b"document", b"list"]
    assert stored(node) == UNCHANGED | {"new": ("string", False)}


def library(node, key):
    with binary_client(node) as kv:
        kv.put(key, "v", if_revision=kv.get(key).revision, replace_type=True)


def library_transaction(node, key):
    transaction = Transaction()
    transaction.put(key, "v", replace_type=True)
    with binary_client(node) as kv:
        kv.commit(transaction)


def http(node, key):
    assert node.request("PUT", f"/kv/{key}?replace_type=true&prev=true", {"value": "v"})[0] == 400
    assert node.request("PUT", f"/kv/{key}?replace_type=true", {"value": "v"})[0] == 200


def http_transaction(node, key):
    assert node.request("POST", "/txn", {"then": [{"put": {"key": key, "value": "v", "replace_type": True}}]})[0] == 200


def command(node, key):
    refused = run("put", key, "v", "--endpoints", node.endpoint)
    assert (refused.exit_code, "--replace-type" in refused.stderr) == (2, True)
    assert run("put", key, "v", "--replace-type", "--endpoints", node.endpoint).exit_code == 0


def command_transaction(node, key):
    assert run("txn", "--endpoints", node.endpoint, stdin=f"put {key} v --replace-type".encode()).exit_code == 0


@pytest.mark.parametrize("put", [library, library_transaction, http, http_transaction, command, command_transaction])
def test_a_put_can_ask_to_replace_the_type(node, put):
    for key in KEYS:
        put(node, key)
    assert stored(node) == REPLACED


def test_a_cluster_that_is_not_upgraded_keeps_the_old_rule(tmp_path):
    with running_node(tmp_path, cluster={"protocol_version": 11}) as old, binary_client(old) as kv:
        with redis_client(old) as client:
            client.rpush("list", "job")
        with pytest.raises(Unsupported):
            kv.put("list", "v", replace_type=True)
        kv.put("list", "v")
        assert kv.get("list").type == "string"


def test_an_import_can_replace_the_type(node):
    async def replace():
        async with AsyncClient(node.endpoint) as kv:
            puts, items = ConditionalPuts(kv), await kv.get_many(KEYS)
            await asyncio.gather(*(puts.put(item.key, b"v", item.revision, None) for item in items))

    asyncio.run(replace())
    assert stored(node) == REPLACED
