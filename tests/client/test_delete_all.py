"""Deleting every key: an empty prefix warns, and `delete_all` and `del --all` do not."""

from collections.abc import Callable, Iterator

import pytest

import fastkv
from tests.cli.in_process import run

pytestmark = pytest.mark.filterwarnings("error:delete_prefix")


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
def test_an_empty_prefix_warns_first_and_still_deletes(kv: fastkv.Client, delete: Callable[..., int]) -> None:
    with pytest.raises(UserWarning):
        delete(kv)
    with pytest.warns(UserWarning, match=r"call delete_all\(\)") as caught:
        assert delete(kv) == 2
    assert [warning.filename for warning in caught] == [__file__]


@pytest.mark.parametrize(
    "delete", [lambda kv: kv.delete_all(), lambda kv: in_transaction(kv, lambda t: t.delete_all())]
)
def test_delete_all_does_not_warn(kv: fastkv.Client, delete: Callable[..., int]) -> None:
    assert (delete(kv), list(kv.scan())) == (2, [])


async def test_the_async_client_does_the_same(kv: fastkv.Client, endpoint: str) -> None:
    async with fastkv.AsyncClient(endpoint) as client:
        assert await client.delete_all() == 2
        await client.put("again", "1")
        with pytest.warns(UserWarning, match="delete_all") as caught:
            assert await client.delete_prefix("") == 1
    assert [warning.filename for warning in caught if warning.category is UserWarning] == [__file__]


@pytest.mark.parametrize(("which", "warns"), [(("--all",), False), (("--prefix", ""), True)])
def test_the_command_needs_yes(kv: fastkv.Client, endpoint: str, which: tuple[str], warns: bool) -> None:
    command = ("del", *which, "--endpoints", endpoint)
    assert run(*command).exit_code == run(*command, "key", "--yes").exit_code == 2
    result = run(*command, "--yes")
    assert (result.stdout, "use --all" in result.stderr) == ("2 deleted\n", warns)
