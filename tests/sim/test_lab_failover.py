"""For the clients of a node that survives, an election is only a pause: each write succeeds, once and in order."""

from contextlib import nullcontext
from unittest import mock

import pytest

from fastkv._core.codes import Kind, Opcode, Status
from fastkv._core.log.command import encode_command
from fastkv.node.requests import proposer
from fastkv.node.requests.native_path import NativePath
from fastkv.node.requests.proposals import ProposalQueue
from tests.marks import expect_mark
from tests.sim.bugs import BUGS
from tests.sim.lab import ORDERLY, Lab
from tests.sim.network import RELIABLE, Conditions
from tests.sim.oracle import Violation

pytestmark = pytest.mark.integration

TUNING = ORDERLY | {"patience": 50, "snapshot_log_bytes": 1 << 30, "max_append_entries": 2, "fsync_us": 1000}
"""No write times out, no node needs a snapshot, and a leader may replicate only a part of a batch."""
ROUNDS = 2


class Pipeline:
    """A client that increments its own counter through one process, and does not wait for the replies."""

    def __init__(self, lab, machine):
        self.lab, self.process = lab, machine.process
        self.key = b"%b at %d" % (machine.node_id.encode(), lab.events.now)
        self.replies = []
        self.is_stopped = False
        self._send()

    def _send(self):
        if self.is_stopped or not self.process.alive:
            return
        for _ in range(self.lab.rng.randint(1, 3)):
            self.replies.append(reply := [])
            body = encode_command(Kind.ENTRY_INCR, self.key, (1).to_bytes(8, "little"))
            self.process.ask(Opcode.INCR, body, lambda status, _, __, count, to=reply: to.append((status, count)))
        self.lab.events.after(self.lab.rng.randint(1, self.lab.plan.election_us // 8), self._send)

    def check(self):
        """Require the n-th reply to be n, and the counter to have grown by nothing else."""
        for number, reply in enumerate(self.replies, 1):
            if reply != [(Status.OK, number.to_bytes(8, "little"))]:
                raise Violation(f"write {number} of {self.key} got {reply}")
        if (stored := int(self.process.state.table.get(self.key)[32:])) != len(self.replies):
            raise Violation(f"{len(self.replies)} writes have incremented {self.key} to {stored}")


def crash(lab, leader):
    lab.crash(leader)


def isolate(lab, leader):
    lab.cut(leader)


def mute_towards_one(lab, leader):
    """A follower's writes are committed, but it learns that only from the next leader."""
    lab.network.break_links([(leader.node_id, lab.others(leader)[0].node_id)])
    lab.pass_time(0.5)
    lab.crash(leader)


def lose_frames(lab, leader):
    lab.network.conditions = Conditions(loss=0.1, duplicate=0.2, slow=0.2, slow_us=lab.plan.election_us // 4)
    lab.pass_time(2)
    lab.network.conditions = RELIABLE
    lab.crash(leader)


def transfer(lab, leader):
    leader.process.admin({"do": "transfer", "to": lab.others(leader)[0].node_id}, lambda *response: None)


def run(seed, fault):
    lab = Lab(seed, **TUNING)
    for _ in range(ROUNDS):
        leader = lab.ready()
        term, clients = leader.term, [Pipeline(lab, machine) for machine in lab.all]
        lab.pass_time(lab.rng.uniform(0.5, 1))
        fault(lab, leader)
        lab.wait(lambda term=term: any(each.leads and each.term > term for each in lab.all), "another leader")
        lab.pass_time(1)
        lab.heal()
        lab.pass_time(1)
        survivors = [client for client in clients if client.process.alive]
        for client in clients:
            client.is_stopped = True
        lab.wait(lambda them=survivors: all(all(each.replies) for each in them), "the replies", elections=300)
        lab.ready()
        assert len(survivors) >= 2
        for client in survivors:
            client.check()
    lab.finish()


@pytest.mark.parametrize("fault", [crash, isolate, mute_towards_one, lose_frames, transfer])
@pytest.mark.parametrize("seed", [0, *[pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 20)]])
def test_an_election_is_only_a_pause(seed, fault):
    with expect_mark("forwarded batch found in the log") if fault is mute_towards_one else nullcontext():
        run(seed, fault)


def give_up_with_the_link(self, node_id):
    for pending in self._attempts():
        self._give_up(pending)


def admit_in_any_order(self, batch_id, floor):
    seen = self.__dict__.setdefault("seen", set())
    return batch_id not in seen and not seen.add(batch_id)


def ignore_terms(self, index, term, next_from=ProposalQueue.next_from):
    return next_from(self, index, self.items[0].term if self.items else term)


MISTAKES = {
    "a broken link ends a write": (crash, lambda: mock.patch.object(NativePath, "peer_lost", give_up_with_the_link)),
    "a follower overlooks its tag": (mute_towards_one, BUGS["tag-overlooked"].switch),
    "the leader appends a duplicate": (lose_frames, BUGS["forward-duplicates"].switch),
    "a batch overtakes a lost one": (
        lose_frames, lambda: mock.patch.object(proposer._Origin, "admit", admit_in_any_order),
    ),
    "a batch overtakes a retried one": (crash, lambda: mock.patch.object(NativePath, "_is_next", True)),
    "a deposed leader takes other entries for its own": (
        isolate, lambda: mock.patch.object(ProposalQueue, "next_from", ignore_terms),
    ),
}  # fmt: skip


@pytest.mark.interpreted
@pytest.mark.parametrize("name", MISTAKES)
def test_the_check_finds_a_mistake(name):
    fault, switch = MISTAKES[name]

    def run_many():
        for seed in range(10):
            run(seed, fault)

    with switch(), mock.patch.object(NativePath, "check_invariants"), pytest.raises(Violation, match=r"node-\d at"):
        run_many()
