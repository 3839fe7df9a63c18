"""Under crashes and partitions, no node lets a user revoke, extend or attach a key to another user's lease."""

import pytest

from fastkv._core.codes import Kind, LeaseOp, Opcode, Status
from fastkv._core.frontend.acl import Grants
from fastkv._core.log.command import encode_command
from fastkv.kv.auth import parse_key_range
from fastkv.service.access.principal import Caller
from fastkv.wire.transactions import encode_lease_argument
from tests.seeds import seeds
from tests.sim.clients import NOT_DONE
from tests.sim.lab import SNAPSHOTS, Lab

HOUR_MS = 3_600_000


def user(name: str) -> Caller:
    grants = Grants(name)
    grants.replace([], [parse_key_range(f"{name}/*")])
    return Caller(name, grants)


def lease_request(op: int, lease: int = 0) -> tuple[int, bytes]:
    argument = encode_lease_argument(op, lease, 0 if lease else HOUR_MS)
    return Opcode.LEASE, encode_command(Kind.ENTRY_LEASE, b"", argument)


def attach(key: bytes, lease: int) -> tuple[int, bytes]:
    return Opcode.PUT, encode_command(Kind.ENTRY_PUT, key, b"v", lease=lease)


def ask(lab: Lab, caller: Caller, request: tuple[int, bytes]) -> tuple[int, bytes]:
    """Send a request to random nodes until one gives a definite answer; return its status and payload."""
    answers: list[tuple[int, bytes]] = []
    for _ in range(100):
        answers.clear()
        process = lab.rng.choice(lab.reachable).process
        assert process is not None
        process.ask(*request, lambda status, _flags, _revision, payload: answers.append((status, payload)), caller)
        lab.wait(lambda: bool(answers), "an answer", step_us=10)
        if answers[0][0] not in {*NOT_DONE, Status.OUTCOME_UNKNOWN}:
            return answers[0]
    raise AssertionError(f"seed {lab.seed}: no definite answer in 100 attempts")


@pytest.mark.parametrize("seed", seeds(5, quick=1))
def test_a_lease_is_protected_on_every_node(seed: int) -> None:
    lab, owner, other = Lab(seed, **SNAPSHOTS), user("b"), user("a")
    lab.ready()
    leases = []
    for number in range(8):
        lab.rng.choice([lab.cut, lab.crash])(lab.rng.choice(lab.all))
        leases.append(int.from_bytes(ask(lab, owner, lease_request(LeaseOp.GRANT))[1], "little"))
        if number % 2:
            assert ask(lab, owner, attach(b"b/%d" % number, leases[-1]))[0] == Status.OK
        lab.heal()
        for lease in (leases[-1], lab.rng.choice(leases)):
            uses = [lease_request(op, lease) for op in (LeaseOp.REVOKE, LeaseOp.KEEP_ALIVE)]
            for use in (*uses, attach(b"a/k", lease)):
                assert ask(lab, other, use)[0] == Status.PERMISSION_DENIED
    for lease in leases:
        assert ask(lab, owner, lease_request(LeaseOp.KEEP_ALIVE, lease))[0] == Status.OK
        # A repeated attempt finds the lease gone.
        assert ask(lab, owner, lease_request(LeaseOp.REVOKE, lease))[0] in (Status.OK, Status.LEASE_NOT_FOUND)
    lab.finish()
