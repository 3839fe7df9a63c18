"""`fastkv lease` against a real node."""

import json
from typing import Any

import pytest

from tests.cli.conftest import Fastkv
from tests.cli.in_process import run

pytestmark = pytest.mark.e2e


def asked(endpoints: str, *arguments: str) -> Any:
    """The answer of a command that succeeds."""
    result = run(*arguments, "--endpoints", endpoints, "--json")
    assert result.exit_code == 0, result.stdout
    return json.loads(result.stdout)


def test_a_lease_from_grant_to_revoke(one_node: str) -> None:
    lease = run("lease", "grant", "1h", "--endpoints", one_node).stdout.strip()
    for key in ("lease:a", "lease:b\n"):
        asked(one_node, "put", key, "v", "--lease", lease)
    shown = asked(one_node, "lease", "show", lease)
    assert (shown["lease"], shown["granted_ttl"], shown["key_count"]) == (int(lease), 3600, 2)
    assert (0 < shown["ttl"] <= 3600, shown["keys"]) == (True, [{"key": "lease:a"}, {"key": "lease:b\n"}])
    said = run("lease", "show", lease, "--endpoints", one_node).stdout
    assert said.endswith("s left of 3600 s\nlease:a\nlease:b\\n\n")
    assert int(lease) in [one["lease"] for one in asked(one_node, "lease", "list")["leases"]]
    assert lease in run("lease", "list", "--endpoints", one_node).stdout
    assert asked(one_node, "get", "lease:a")["lease"] == int(lease)
    assert asked(one_node, "lease", "keep-alive", lease) == {"lease": int(lease), "ttl": 3600}
    assert asked(one_node, "lease", "revoke", lease) == {"lease": int(lease), "revoked": True}
    assert run("get", "lease:a", "--endpoints", one_node).exit_code == 3
    for command in ("keep-alive", "revoke", "show"):
        result = run("lease", command, lease, "--endpoints", one_node, "--json")
        assert (result.exit_code, json.loads(result.stdout)["code"]) == (1, "LEASE_NOT_FOUND")


@pytest.mark.long
def test_a_lease_is_kept_alive_until_it_has_ended(one_node: str, fastkv_cli: Fastkv) -> None:
    # The TTL must cover the start of the keep-alive process.
    kept = str(asked(one_node, "lease", "grant", "8s")["lease"])
    revision = asked(one_node, "put", "kept:a", "v", "--lease", kept)["revision"]
    keeper = fastkv_cli.start("lease", "keep-alive", kept, "--forever", "--endpoints", one_node)
    keeper.wait_for("8 s left")
    asked(one_node, "put", "kept:b", "v", "--ttl", "8s")        # which ends after the other would have
    watch = fastkv_cli.start("watch", "--prefix", "kept:", "--from", str(revision), "--endpoints", one_node)
    watch.wait_for("expire\tkept:b")
    assert run("get", "kept:a", "--endpoints", one_node).stdout == "v"
    asked(one_node, "lease", "revoke", kept)
    assert keeper.finish() == 1
    assert "lease not found" in keeper.text.lower()
