"""`GET /watch`: every change once and in order, where a client can go on, and what a watch leaves behind."""

import http.client
import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from tests.api.http.harness import HttpApi, MakeApi, get, read_response, receive_all

PROGRESS_S = 120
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


@pytest.fixture
def api(make_api: MakeApi, monkeypatch: pytest.MonkeyPatch) -> HttpApi:
    """Start a node that sends progress notifications only when a test asks for them."""
    monkeypatch.setattr("fastkv.server.builder.WATCH_PROGRESS_MS", PROGRESS_S * 1000)
    api = make_api()
    api.node.stop_clock()
    return api


@contextmanager
def watching(api: HttpApi, query: str = "", headers: dict[str, str] = {}) -> Iterator[Listener]:  # noqa: B006
    others = len(api.service.watches)
    connection = http.client.HTTPConnection("127.0.0.1", api.port, timeout=60)
    connection.request("GET", f"/watch?{query}", headers=headers)
    response = connection.getresponse()
    assert response.status == 200, response.read()
    yield Listener(response)
    response.close()
    connection.close()
    api.until(lambda: len(api.service.watches) <= others)        # a client that has gone ends its watch at once


def test_events_have_the_revision_as_their_id(api: HttpApi) -> None:
    before = api.node.revision()
    with watching(api, "prefix=sse/") as listener:
        assert listener.response.headers["Content-Type"] == "text/event-stream"
        assert listener.event() == {"retry": "1000", "id": str(before)}
        api.request("PUT", "/kv/other", b"v")
        api.request("PUT", "/kv/sse/a?ttl=5", b"\xff")
        event = listener.event()
        assert event["id"] == str(before + 2)
        assert json.loads(event["data"]) == {
            "kind": "put", "key": "sse/a", "value_base64": "/w==", "revision": before + 2, "version": 1, "ttl": 5.0,
        }  # fmt: skip
        api.node.pass_time(5)
        assert json.loads(listener.event()["data"]) == {"kind": "expire", "key": "sse/a", "revision": before + 3}


def test_a_part_of_a_range_without_values(api: HttpApi) -> None:
    with (
        watching(api, "prefix=part/&start=part/b&end=part/d&keys_only=true&prev=true", NDJSON) as keys,
        watching(api, "prefix=part/&start=part/b&end=part/d&prev=true", NDJSON) as values,
    ):
        assert keys.line() == values.line()
        for key in "abcd":
            api.request("PUT", f"/kv/part/{key}", key.encode())
        revision = api.request("PUT", "/kv/part/b", b"again").json["revision"]
        assert [keys.line()["key"] for _ in "bc"] == ["part/b", "part/c"]
        assert keys.line() == {
            "kind": "put", "key": "part/b", "revision": revision, "version": 2,
            "prev": {"revision": revision - 3, "version": 1},
        }  # fmt: skip
        assert [values.line()["value"] for _ in "bcb"] == ["b", "c", "again"]


def test_a_browser_resumes_from_its_last_event(api: HttpApi) -> None:
    """It repeats the address that it was given, and names the last event that it had."""
    first = api.request("PUT", "/kv/again/a", b"1").json["revision"]
    api.request("PUT", "/kv/again/a", b"2")
    with watching(api, f"prefix=again/&from={first}") as listener:
        assert listener.event()["id"] == str(first - 1)
        assert [json.loads(listener.event()["data"])["value"] for _ in "12"] == ["1", "2"]
    with watching(api, f"prefix=again/&from={first}", {"Last-Event-ID": str(first)}) as listener:
        assert listener.event()["id"] == str(first)
        assert json.loads(listener.event()["data"])["value"] == "2"


def test_all_changes_of_a_revision_belong_together(api: HttpApi) -> None:
    """Only the last one has the id: whoever loses the connection before it gets all of them again."""
    put = [{"put": {"key": f"tx/{key}", "value": key}} for key in "abc"]
    with watching(api, "prefix=tx/") as events, watching(api, "prefix=tx/", NDJSON) as lines:
        events.event()
        assert lines.line().keys() == {"revision"}
        api.request("POST", "/txn", json.dumps({"then": put}))
        assert ["id" in events.event() for _ in put] == [False, False, True]
        assert [lines.line().get("more") for _ in put] == [True, True, None]


def test_previous_values_and_one_key(api: HttpApi) -> None:
    key = "one-prev"
    api.request("PUT", f"/kv/{key}", b"a")
    with watching(api, f"key={key}&prev=true", NDJSON) as listener:
        before = listener.line()["revision"]
        api.request("PUT", f"/kv/{key}2", b"v")
        api.request("DELETE", f"/kv/{key}")
        api.request("PUT", f"/kv/{key}", b"b")
        prev = {"value": "a", "revision": before, "version": 1}
        assert listener.line() == {"kind": "delete", "key": key, "revision": before + 2, "prev": prev}
        assert listener.line()["prev"] is None


def test_an_idle_watch_gets_progress_notifications(api: HttpApi) -> None:
    with watching(api, "prefix=quiet/") as events, watching(api, "prefix=quiet/", NDJSON) as lines:
        events.event()
        lines.line()
        revision = api.request("PUT", "/kv/loud", b"v").json["revision"]
        api.node.pass_ticks(PROGRESS_S)
        assert events.event() == {"id": str(revision)}
        assert lines.line() == {"revision": revision}


def test_an_event_source_receives_its_position_in_an_event_with_data(api: HttpApi) -> None:
    def progress(revision: int) -> dict[str, str]:
        return {"event": "progress", "id": str(revision), "data": f'{{"revision":{revision}}}'}

    before = api.node.revision()
    with watching(api, "prefix=idle/", EVENT_SOURCE) as events:
        assert events.event() == {"retry": "1000", **progress(before)}
        api.request("PUT", "/kv/busy", b"v")
        api.node.pass_ticks(PROGRESS_S)
        assert events.event() == progress(before + 1)


@pytest.mark.parametrize(("code", "status"), [("NO_LEADER", 503), ("TOO_MANY_WATCHES", 429)])
def test_a_temporary_error_makes_an_event_source_reconnect(
    leaderless: HttpApi, make_api: MakeApi, code: str, status: int
) -> None:
    api = leaderless if code == "NO_LEADER" else make_api(limits={"watches": 0})
    assert api.request("GET", "/watch").status == status
    with watching(api, "", {**EVENT_SOURCE, "Last-Event-ID": "0"}) as events:
        assert events.response.headers["Content-Type"] == "text/event-stream"
        event = events.event()
        assert json.loads(event.pop("data"))["code"] == code
        assert event == {"retry": "1000", "event": "end"}, "without an id, the client keeps its position"
        assert events.response.read() == b""


def test_a_node_that_cannot_continue_reports_where_to_resume(api: HttpApi) -> None:
    with watching(api, "prefix=end/") as events, watching(api, "prefix=end/", NDJSON) as lines:
        heard = int(events.event()["id"])
        lines.line()
        api.call(api.service.watches.close)
        event = events.event()
        assert (event["event"], event["id"]) == ("end", str(heard))
        end = json.loads(event["data"])
        assert (end["code"], end["revision"], end["from"]) == ("WATCH_ENDED", heard, heard + 1)
        assert lines.line() == end
        assert (events.response.read(), lines.response.read()) == (b"", b"")    # the body is complete


def test_a_client_that_does_not_read_is_disconnected(api: HttpApi) -> None:
    """With what was sent before that, and with where to go on."""
    with watching(api, "prefix=slow/", NDJSON) as listener:
        listener.line()
        for number in range(100):
            api.request("PUT", f"/kv/slow/{number}", bytes(1 << 18))
            if api.call(lambda: api.service.watches.dropped_count):
                break
        heard = [listener.line() for _ in range(number)][-1]["revision"]
        end = listener.line()
        while "code" not in end:
            heard, end = end["revision"], listener.line()
        assert (end["code"], end["revision"]) == ("WATCH_ENDED", heard)


def test_a_watch_that_cannot_start(api: HttpApi) -> None:
    newest = api.request("PUT", "/kv/newest", b"v").json["revision"]
    ahead = api.request("GET", f"/watch?from={newest + 2}")
    assert (ahead.status, ahead.json["code"], ahead.json["revision"]) == (400, "FUTURE_REVISION", newest)
    api.node.compact()
    gone = api.request("GET", "/watch?from=1")
    assert (gone.status, gone.json["code"], gone.json["from"]) == (410, "COMPACTED", newest + 1)
    assert api.request("GET", "/watch?from=1", headers=EVENT_SOURCE).status == 410, "reconnecting would not help"
    with watching(api, f"from={gone.json['from']}") as listener:
        assert listener.event()["id"] == str(newest)


@pytest.mark.parametrize(
    ("query", "headers"),
    [
        ("key=a&prefix=b", {}),
        ("former=true", {}),
        ("form=1", {}),
        ("from=x", {}),
        ("", {"Last-Event-ID": "x"}),
        ("", {"Last-Event-ID": "-1"}),
    ],
)
def test_invalid_requests_are_refused(api: HttpApi, query: str, headers: dict[str, str]) -> None:
    assert api.request("GET", f"/watch?{query}", headers=headers).json["code"] == "INVALID_PARAMETER"


def test_a_half_closed_connection_ends_the_stream(api: HttpApi) -> None:
    answer = api.raw(get("/watch", "Accept: application/x-ndjson") + get("/kv/never"))
    assert b"WATCH_ENDED" in answer
    assert answer.count(b"HTTP/1.1 ") == 2
    assert api.request("HEAD", "/watch").content == b""


def test_a_server_that_closes_does_not_wait_for_watches(make_api: MakeApi) -> None:
    api = make_api()
    with api.connect() as connection:
        connection.sendall(get("/watch"))
        read_response(connection)
        api.call(api.node.runtime.stop)
        assert b"WATCH_ENDED" in receive_all(connection)
    assert api.node.stop() == 0
