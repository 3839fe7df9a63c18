"""Kills and errors at each step of a snapshot transfer, on the sender and on the receiver."""

import errno
from collections.abc import Iterator

import pytest

from tests.faults.crash_points import SCENARIOS, Sweep, SweepResult
from tests.faults.injection import Place, failing_at, needs_strace

pytestmark = [pytest.mark.e2e, pytest.mark.long, needs_strace, pytest.mark.timeout(600)]

EXIT_BROKEN = 70
SEED = 5
PART = "node-3/store.part"


@pytest.fixture(scope="module")
def receiver(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sweep]:
    """Two nodes whose logs have been cut, and a third that needs a snapshot."""
    return Sweep(SCENARIOS["receiver"], tmp_path_factory.mktemp("receiver"))


@pytest.fixture(scope="module")
def maker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sweep]:
    return Sweep(SCENARIOS["maker"], tmp_path_factory.mktemp("maker"))


def test_the_snapshot_receiver_may_be_killed_at_any_step(receiver: Sweep) -> None:
    """The one that is made again after the start is whole, and nothing that it stands for is lost."""
    tally = SweepResult()
    for point in receiver.draw(SEED, 3):
        tally.take(receiver, point)
    assert tally.failures == []
    assert 2 * len(tally.unreached) <= tally.points, f"most points were not reached: {tally}"


def test_the_snapshot_sender_may_be_killed_at_any_step(maker: Sweep) -> None:
    tally = SweepResult()
    for point in maker.draw(SEED, 2):
        tally.take(maker, point)
    assert tally.failures == []
    assert tally.points == 2
    assert 2 * len(tally.unreached) <= tally.points, f"most points were not reached: {tally}"


@pytest.mark.parametrize(
    "place",
    [
        Place("fsync", f"{PART}/data.mdb"),         # the bytes that came
        Place("fdatasync", f"{PART}/data.mdb"),     # LMDB's, when the copy is made this node's own
        Place("fsync", PART),
    ],
    ids=lambda place: f"{place.call} {place.path}",
)
@pytest.mark.sample
def test_one_failed_snapshot_sync_stops_the_receiver(receiver: Sweep, place: Place) -> None:
    """A second one would succeed, and prove nothing; the next start verifies what is there."""
    outcome = receiver.run(lambda data, output: failing_at(place, errno.EIO, "1", data, output))
    assert outcome.status == EXIT_BROKEN


def test_one_failed_snapshot_sync_stops_the_sender(maker: Sweep) -> None:
    place = Place("fsync", "node-2/snapshots/copy.tmp")
    outcome = maker.run(lambda data, output: failing_at(place, errno.EIO, "1", data, output))
    assert outcome.status == EXIT_BROKEN
