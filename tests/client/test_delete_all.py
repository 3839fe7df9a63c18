"""Deleting every key: only `delete_all` and `del --all` do so, and an empty prefix is refused."""

from collections.abc import Callable, Iterator

import pytest

import fastkv
from tests.cli.in_process import run


@pytest.fixture
def endpoint(clusters) -> str:
    return clusters().endpoints


@pytest.fixture
def kv(endpoint: str) -> Iterator[fastkv.Client]:
    with fastkv.connect(endpoint) as client:
        client.put_many({b"\0": "first", b"\xff\xff": "last"})
        yield client


def in_transaction(kv: fastkv.Client, step: Callable[[fastkv.Transaction], object]) -> object:
    with kv.txn() as t:
        step(t)
    return t.results[0]


@pytest.mark.parametrize(
    "delete", [lambda kv: kv.delete_prefix(""), lambda kv: in_transaction(kv, lambda t: t.delete_prefix(b""))]
)
def test_an_empty_prefix_is_refused(kv: fastkv.Client, delete: Callable[..., int]) -> None:
    with pytest.raises(ValueError, match=r"call delete_all\(\)"):
        delete(kv)
    assert len(list(kv.scan())) == 2


@pytest.mark.parametrize(
    "delete", [lambda kv: kv.delete_all(), lambda kv: in_transaction(kv, lambda t: t.delete_all())]
)
def test_delete_all_deletes_every_key(kv: fastkv.Client, delete: Callable[..., int]) -> None:
    assert (delete(kv), list(kv.scan())) == (2, [])


async def test_the_async_client_does_the_same(kv: fastkv.Client, endpoint: str) -> None:
    async with fastkv.AsyncClient(endpoint) as client:
        with pytest.raises(ValueError, match="delete_all"):
            await client.delete_prefix("")
        assert await client.delete_all() == 2


def test_the_command_needs_all_and_yes(kv: fastkv.Client, endpoint: str) -> None:
    command = ("del", "--endpoints", endpoint)
    assert run(*command, "--all").exit_code == run(*command, "--all", "key", "--yes").exit_code == 2
    refused = run(*command, "--prefix", "", "--yes")
    assert (refused.exit_code, "use --all" in refused.stderr) == (2, True)
    assert run(*command, "--all", "--yes").stdout == "2 deleted\n"
