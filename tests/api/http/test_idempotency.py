"""The header `Idempotency-Key`: a retry gets the first result, and changes nothing."""

import pytest

from fastkv.api.http.params import idempotency_key
from tests.api.http.harness import HttpApi, put


def test_a_key_always_maps_to_the_same_number() -> None:
    """Otherwise a retry on a node of another release would be a second write."""
    assert idempotency_key({b"idempotency-key": b"9b2d6c0e-5d3f"}) == (0xC08D983C145F3CCC, 0x2DE710B240592CCC)


def test_texts_that_differ_are_different_keys(api: HttpApi) -> None:
    texts = ["a", "b", "A", '"a"', "a,a", "~", "!", "k" * 256, "k" * 255]
    for text in texts:
        api.request("PUT", "/kv/a", b"v", {"Idempotency-Key": text})
    assert api.node.revision() == api.base + len(texts)


def test_a_header_that_comes_twice_is_refused(api: HttpApi) -> None:
    assert b"INVALID_PARAMETER" in api.raw(put("/kv/a", b"v", "Idempotency-Key: a", "Idempotency-Key: b"))
    assert api.is_unchanged


def test_reads_ignore_the_header(api: HttpApi) -> None:
    assert api.request("GET", "/kv/a", headers={"Idempotency-Key": "not a key"}).status == 404


@pytest.mark.parametrize(
    ("method", "target", "status"),
    [("PUT", "new?ttl=9&if_revision=0", 201), ("DELETE", "n", 200), ("POST", "n?incr=1", 200)],
)
def test_a_retry_is_replayed_and_another_write_is_refused(api: HttpApi, method: str, target: str, status: int) -> None:
    api.fill(["n"], b"1")
    once = {"Idempotency-Key": method}
    first, retry = (api.request(method, f"/kv/{target}", b"v", once) for _ in range(2))
    assert (retry.status, retry.json, retry.headers["ETag"]) == (status, first.json, first.headers["ETag"])
    other = api.request(method, f"/kv/other-{target}", b"v", once)
    assert (other.status, other.json["code"]) == (422, "IDEMPOTENCY_KEY_REUSED")
    assert "nothing was changed" in other.json["error"]
    assert api.node.revision() == api.base + 2
