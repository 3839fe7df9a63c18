"""`/cluster/members` and `POST /cluster/leader`: what is asked of the cluster, and what its answers become."""

import json

import pytest

from fastkv.chaos.local.ports import free_ports
from tests.api.http.harness import HttpApi, MakeApi


def test_a_member_is_added_moved_and_removed(make_api: MakeApi) -> None:
    def members_after(method: str, path: str, **body: object) -> dict[str, tuple[str, str]]:
        answer = api.request(method, f"/cluster/members{path}", json.dumps(body) if body else None)
        assert answer.status == 200, answer.json
        return {member["id"]: (member["role"], member["raft"]) for member in answer.json["members"]}

    api = make_api()
    raft, http, moved = (f"127.0.0.1:{port}" for port in free_ports(3))
    assert members_after("POST", "", id="n-2", raft=raft, http=http, vote=False)["n-2"] == ("learner", raft)
    assert members_after("PUT", "/n-2", raft=moved)["n-2"] == ("learner", moved)
    assert members_after("DELETE", "/n%2D2") == members_after("GET", "") == {"node-1": ("voter", api.node.endpoint)}


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("members/nobody/promote", None),
        ("members", '{"id": "d", "raft": "127.0.0.1:1", "http": "127.0.0.1:2", "replaces": "nobody"}'),
        ("leader", '{"to": "nobody"}'),
    ],
)
def test_a_refused_change_names_the_reason(api: HttpApi, path: str, body: str | None) -> None:
    answer = api.request("POST", f"/cluster/{path}", body)
    assert (answer.status, answer.json["code"]) == (409, "CHANGE_REFUSED")
    assert "nobody" in answer.json["error"]


@pytest.mark.parametrize(
    ("method", "path", "body", "code"),
    [
        ("POST", "/cluster/members", b"", "INVALID_JSON"),
        ("POST", "/cluster/members", b"[]", "INVALID_JSON"),
        ("POST", "/cluster/members", b'{"id": "d", "role": "king"}', "INVALID_PARAMETER"),
        ("POST", "/cluster/leader", b"", "CHANGE_REFUSED"),
        ("POST", "/cluster/leader", b'{"id": "d"}', "INVALID_PARAMETER"),
        ("GET", "/cluster/members?all=1", b"", "INVALID_PARAMETER"),
        ("DELETE", "/cluster/members/%zz", b"", "INVALID_PARAMETER"),
        ("DELETE", "/cluster/members/", b"", "METHOD_NOT_ALLOWED"),
        ("DELETE", "/cluster/members/a/b", b"", "NOT_FOUND"),
        ("DELETE", "/cluster/members/%2F", b"", "NOT_FOUND"),
        ("POST", "/cluster/members//promote", b"", "NOT_FOUND"),
        ("POST", "/cluster/members/a", b"", "METHOD_NOT_ALLOWED"),
        ("DELETE", "/cluster/members/a/promote", b"", "METHOD_NOT_ALLOWED"),
        ("GET", "/cluster/members/a", b"", "METHOD_NOT_ALLOWED"),
    ],
)
def test_invalid_requests_are_refused(api: HttpApi, method: str, path: str, body: bytes, code: str) -> None:
    assert api.request(method, path, body).json["code"] == code


def test_each_path_allows_its_own_methods(api: HttpApi) -> None:
    assert api.request("GET", "/cluster/members/promote").headers["Allow"] == "DELETE, PUT"
    assert api.request("GET", "/cluster/members/a/promote").headers["Allow"] == "POST"
