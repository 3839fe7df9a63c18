"""Records a writer's results and checks them on a node: no acknowledged write is lost and no rejected one applied."""

from dataclasses import dataclass, field
from typing import Any

from fastkv.chaos.local.node import NO_RESPONSE
from tests.framework.cluster import Node, eventually

DEADLINE_S = 60.0
"""The timeout for anything that must eventually happen, even on a busy machine."""
NOT_DONE = (429, 503, 507)
"""HTTP statuses that mean not done: OVERLOADED, NO_LEADER and SHUTTING_DOWN, NO_SPACE."""


@dataclass(slots=True)
class Write:
    """One write, with a unique key."""

    key: str
    value: str
    revision: int = 0
    """The acknowledged revision, or 0."""
    refused: bool = False
    """Whether the write was reported as not done."""


@dataclass(slots=True)
class Journal:
    """One writer and its results."""

    name: str
    value_bytes: int = 6000
    writes: list[Write] = field(default_factory=list)

    def write(self, node: Node) -> int:
        """Write the next key. Return the status, or 0 without a response."""
        number = len(self.writes)
        write = Write(f"{self.name}/{number:05}", f"{self.name} {number} ".ljust(self.value_bytes, "x"))
        self.writes.append(write)
        try:
            status, answer = node.put(write.key, write.value)
        except NO_RESPONSE:
            return 0
        if status in (200, 201):
            write.revision = int(answer["revision"])
        write.refused = status in NOT_DONE
        return status

    @property
    def acknowledged(self) -> list[Write]:
        return [write for write in self.writes if write.revision]

    def check(self, node: Node, query: str = "") -> None:
        """Assert that the node's current data agrees with the recorded results."""
        for write in self.writes:
            status, answer = settled(node, write.key, query)
            if write.revision:
                assert status == 200, f"{write.key} was acknowledged at revision {write.revision} and is lost: {answer}"
                assert answer["revision"] == write.revision, f"{write.key}: {answer['revision']} != {write.revision}"
            assert not (write.refused and status == 200), f"{write.key} was refused as not done, and is there"
            assert status == 404 or answer["value"] == write.value, f"{write.key} has another value"
        revisions = [write.revision for write in self.acknowledged]
        assert revisions == sorted(set(revisions)), f"revisions do not rise: {revisions}"

    def check_and_write(self, node: Node) -> None:
        """Run `check`, and assert that the node accepts a new write at a higher revision than all earlier ones."""
        self.check(node)
        status = eventually(lambda: self.write(node) in (200, 201), within_s=DEADLINE_S, what="a write that succeeds")
        assert status
        revisions = [write.revision for write in self.acknowledged]
        assert revisions == sorted(set(revisions)), f"revisions do not rise: {revisions}"


def settled(node: Node, key: str, query: str = "") -> tuple[int, Any]:
    """Retry a read until the node answers it, and return the status and body."""

    def asked() -> tuple[int, Any] | None:
        try:
            status, answer = node.get(key, query)
        except NO_RESPONSE:
            assert node.running, f"{node.node_id} has ended; see {node.log_path}"
            return None
        return (status, answer) if status in (200, 404) else None

    return eventually(asked, within_s=DEADLINE_S, what=f"an answer of {node.node_id} about {key}")
