"""`GET /watch`: every change once and in order, where a client can go on, and what a watch leaves behind."""

from __future__ import annotations

import http.client
import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from fastkv._core.codes import Status
from tests.api.http.harness import get
from tests.api.http.node_harness import NodeApi

NDJSON = {"Accept": "application/x-ndjson"}
EVENT_SOURCE = {"Accept": "text/event-stream"}


class Listener:
    """A client that reads a watch."""

    def __init__(self, response: http.client.HTTPResponse) -> None:
        self.response = response

    def line(self) -> dict[str, Any]:
        """The next JSON document."""
        found: dict[str, Any] = json.loads(self.response.readline())
        return found

    def event(self) -> dict[str, str]:
        """The fields of the next event, up to the empty line."""
        fields = {}
        while line := self.response.readline().decode().removesuffix("\n"):
            name, _, value = line.partition(": ")
            fields[name] = value
        return fields


@contextmanager
def watching(node: NodeApi, query: str = "", headers: dict[str, str] = {}) -> Iterator[Listener]:  # noqa: B006
    others = len(node.bench.node.watches)
    connection = http.client.HTTPConnection("127.0.0.1", node.port, timeout=60)
    connection.request("GET", f"/watch?{query}", headers=headers)
    response = connection.getresponse()
    assert response.status == 200, response.read()
    yield Listener(response)
    response.close()
    connection.close()
    node.until(lambda: len(node.bench.node.watches) <= others)        # a client that has gone ends its watch at once


def test_events_have_the_revision_as_their_id(node: NodeApi) -> None:
    before = node.revision()
    with watching(node, "prefix=sse/") as listener:
        assert listener.response.headers["Content-Type"] == "text/event-stream"
        assert listener.event() == {"retry": "1000", "id": str(before)}
        node.request("PUT", "/kv/other", b"v")
        node.request("PUT", "/kv/sse/a?ttl=5", b"\xff")
        event = listener.event()
        assert event["id"] == str(before + 2)
        assert json.loads(event["data"]) == {
            "kind": "put", "key": "sse/a", "value_base64": "/w==", "revision": before + 2, "version": 1, "ttl": 5.0,
        }  # fmt: skip
        node.pass_time(5)
        assert json.loads(listener.event()["data"]) == {"kind": "expire", "key": "sse/a", "revision": before + 3}


def test_a_part_of_a_range_without_values(node: NodeApi) -> None:
    with (
        watching(node, "prefix=part/&start=part/b&end=part/d&keys_only=true&former=true", NDJSON) as keys,
        watching(node, "prefix=part/&start=part/b&end=part/d&former=true", NDJSON) as values,
    ):
        assert keys.line() == values.line()
        for key in "abcd":
            node.request("PUT", f"/kv/part/{key}", key.encode())
        revision = node.request("PUT", "/kv/part/b", b"again").json["revision"]
        assert [keys.line()["key"] for _ in "bc"] == ["part/b", "part/c"]
        assert keys.line() == {
            "kind": "put", "key": "part/b", "revision": revision, "version": 2,
            "prev": {"revision": revision - 3, "version": 1},
        }  # fmt: skip
        assert [values.line()["value"] for _ in "bcb"] == ["b", "c", "again"]


def test_a_browser_resumes_from_its_last_event(node: NodeApi) -> None:
    """It repeats the address that it was given, and names the last event that it had."""
    first = node.request("PUT", "/kv/again/a", b"1").json["revision"]
    node.request("PUT", "/kv/again/a", b"2")
    with watching(node, f"prefix=again/&from={first}") as listener:
        assert listener.event()["id"] == str(first - 1)
        assert [json.loads(listener.event()["data"])["value"] for _ in "12"] == ["1", "2"]
    with watching(node, f"prefix=again/&from={first}", {"Last-Event-ID": str(first)}) as listener:
        assert listener.event()["id"] == str(first)
        assert json.loads(listener.event()["data"])["value"] == "2"


def test_all_changes_of_a_revision_belong_together(node: NodeApi) -> None:
    """Only the last one has the id: whoever loses the connection before it gets all of them again."""
    put = [{"put": {"key": f"tx/{key}", "value": key}} for key in "abc"]
    with watching(node, "prefix=tx/") as events, watching(node, "prefix=tx/", NDJSON) as lines:
        events.event()
        assert lines.line().keys() == {"revision"}
        node.request("POST", "/txn", json.dumps({"then": put}))
        assert ["id" in events.event() for _ in put] == [False, False, True]
        assert [lines.line().get("more") for _ in put] == [True, True, None]


@pytest.mark.parametrize("parameter", ["prev", "former"])
def test_previous_values_and_one_key(node: NodeApi, parameter: str) -> None:
    key = f"one-{parameter}"
    node.request("PUT", f"/kv/{key}", b"a")
    with watching(node, f"key={key}&{parameter}=true", NDJSON) as listener:
        before = listener.line()["revision"]
        node.request("PUT", f"/kv/{key}2", b"v")
        node.request("DELETE", f"/kv/{key}")
        node.request("PUT", f"/kv/{key}", b"b")
        prev = {"value": "a", "revision": before, "version": 1}
        assert listener.line() == {"kind": "delete", "key": key, "revision": before + 2, "prev": prev}
        assert listener.line()["prev"] is None


def test_an_idle_watch_gets_progress_notifications(node: NodeApi) -> None:
    with watching(node, "prefix=quiet/") as events, watching(node, "prefix=quiet/", NDJSON) as lines:
        events.event()
        lines.line()
        revision = node.request("PUT", "/kv/loud", b"v").json["revision"]
        node.call(lambda: node.bench.ticks(node.bench.node.parameters.watch_progress_ticks))
        assert events.event() == {"id": str(revision)}
        assert lines.line() == {"revision": revision}


def test_an_event_source_receives_its_position_in_an_event_with_data(node: NodeApi) -> None:
    def progress(revision: int) -> dict[str, str]:
        return {"event": "progress", "id": str(revision), "data": f'{{"revision":{revision}}}'}

    before = node.revision()
    with watching(node, "prefix=idle/", EVENT_SOURCE) as events:
        assert events.event() == {"retry": "1000", **progress(before)}
        node.request("PUT", "/kv/busy", b"v")
        node.call(lambda: node.bench.ticks(node.bench.node.parameters.watch_progress_ticks))
        assert events.event() == progress(before + 1)


@pytest.mark.interpreted
@pytest.mark.parametrize(("refusal", "status"), [(Status.NO_LEADER, 503), (Status.TOO_MANY_WATCHES, 429)])
def test_a_temporary_error_makes_an_event_source_reconnect(
    node: NodeApi, monkeypatch: pytest.MonkeyPatch, refusal: Status, status: int
) -> None:
    monkeypatch.setattr(node.bench.node.watches, "open", lambda wanted, after, notify, unread: notify(refusal, 0, b""))
    assert node.request("GET", "/watch").status == status
    with watching(node, "", {**EVENT_SOURCE, "Last-Event-ID": "0"}) as events:
        assert events.response.headers["Content-Type"] == "text/event-stream"
        event = events.event()
        assert json.loads(event.pop("data"))["code"] == refusal.name
        assert event == {"retry": "1000", "event": "end"}, "without an id, the client keeps its position"
        assert events.response.read() == b""


def test_a_node_that_cannot_continue_reports_where_to_resume(node: NodeApi) -> None:
    with watching(node, "prefix=end/") as events, watching(node, "prefix=end/", NDJSON) as lines:
        heard = int(events.event()["id"])
        lines.line()
        node.call(node.bench.node.watches.close)
        event = events.event()
        assert (event["event"], event["id"]) == ("end", str(heard))
        end = json.loads(event["data"])
        assert (end["code"], end["revision"], end["from"]) == ("WATCH_ENDED", heard, heard + 1)
        assert lines.line() == end
        assert (events.response.read(), lines.response.read()) == (b"", b"")    # the body is complete


def test_a_client_that_does_not_read_is_disconnected(node: NodeApi) -> None:
    """With what was sent before that, and with where to go on."""
    with watching(node, "prefix=slow/", NDJSON) as listener:
        listener.line()
        for number in range(100):
            node.request("PUT", f"/kv/slow/{number}", bytes(1 << 18))
            if node.call(lambda: node.bench.node.watches.dropped_count):
                break
        heard = [listener.line() for _ in range(number)][-1]["revision"]
        end = listener.line()
        while "code" not in end:
            heard, end = end["revision"], listener.line()
        assert (end["code"], end["revision"]) == ("WATCH_ENDED", heard)


def test_a_watch_that_cannot_start(node: NodeApi) -> None:
    newest = node.request("PUT", "/kv/newest", b"v").json["revision"]
    ahead = node.request("GET", f"/watch?from={newest + 2}")
    assert (ahead.status, ahead.json["code"], ahead.json["revision"]) == (400, "FUTURE_REVISION", newest)
    node.call(lambda: node.bench.machine.table.history.trim(0, 0))
    gone = node.request("GET", "/watch?from=1")
    assert (gone.status, gone.json["code"], gone.json["from"]) == (410, "COMPACTED", newest + 1)
    assert node.request("GET", "/watch?from=1", headers=EVENT_SOURCE).status == 410, "reconnecting would not help"
    with watching(node, f"from={gone.json['from']}") as listener:
        assert listener.event()["id"] == str(newest)


@pytest.mark.parametrize(
    ("query", "headers"),
    [
        ("key=a&prefix=b", {}),
        ("form=1", {}),
        ("from=x", {}),
        ("", {"Last-Event-ID": "x"}),
        ("", {"Last-Event-ID": "-1"}),
    ],
)
def test_invalid_requests_are_refused(node: NodeApi, query: str, headers: dict[str, str]) -> None:
    assert node.request("GET", f"/watch?{query}", headers=headers).json["code"] == "INVALID_PARAMETER"


def test_a_half_closed_connection_ends_the_stream(node: NodeApi) -> None:
    answer = node.raw(get("/watch", "Accept: application/x-ndjson") + get("/kv/never"))
    assert b"WATCH_ENDED" in answer
    assert answer.count(b"HTTP/1.1 ") == 2
    assert node.request("HEAD", "/watch").content == b""


def test_a_server_that_closes_does_not_wait_for_watches() -> None:
    node = NodeApi()
    with watching(node, "", NDJSON) as listener:
        listener.line()
        node.close()
        assert listener.line()["code"] == "WATCH_ENDED"
        node.until = lambda condition: None     # type: ignore[method-assign]   # its loop has ended
