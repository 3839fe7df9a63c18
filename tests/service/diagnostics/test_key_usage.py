"""How keys are grouped, and who may measure them."""

import pytest

from fastkv._core.codes import Status
from fastkv._core.frontend.acl import Grants
from fastkv.service.access.principal import Caller
from fastkv.service.diagnostics.key_usage import group_of
from tests.framework.in_process import running_node


@pytest.mark.parametrize(
    ("key", "prefix", "group"),
    [
        (b"bull:mail:7", b"", b"bull:"),
        (b"bull:mail:7", b"bull:", b"bull:mail:"),
        (b"bull:mail:7", b"bull:mail:", b"bull:mail:"),
        (b"/registry/pods/web", b"", b"/registry/"),
        (b"celery-task-meta-ab5c01de-11", b"", b"celery-task-meta-"),
        (b"session123", b"", b"session"),
        (b"celery", b"", b""),
    ],
)
def test_a_key_belongs_to_its_next_prefix(key, prefix, group):
    assert group_of(key, prefix) == group


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_node(tmp_path_factory.mktemp("node")) as node:
        node.put("web:1", "v"), node.put("xsecret", "v")
        yield node


@pytest.mark.parametrize(
    ("fields", "status"),
    [
        ({"prefix": "web:"}, Status.OK),
        ({"prefix": "web:", "start": "x"}, Status.OK),
        ({}, Status.PERMISSION_DENIED),
        ({"prefix": "web:", "db": 1}, Status.PERMISSION_DENIED),
        ({"db": 255}, Status.INVALID_REQUEST),
        ({"prefix": 5}, Status.INVALID_REQUEST),
        ({"prefix_base64": "?"}, Status.INVALID_REQUEST),
    ],
)
def test_a_user_measures_only_readable_keys(node, fields, status):
    grants, results = Grants("web"), []
    grants.replace([(b"web:", b"web;")], [])
    execute = node.runtime.service.diagnostics.execute
    node.wait(execute(Caller("web", grants), {"do": "usage", **fields}, lambda *result: results.extend(result)))
    assert results[0] == status
    assert "xsecret" not in str(results[1])
