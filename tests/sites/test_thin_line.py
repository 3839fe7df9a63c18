"""Real nodes behind one line of 16 Mbit/s. The simulator covers more states; see tests/sim/test_thin_line.py."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from fastkv.version import PROTOCOL_VERSION
from tests.api.etcd.client import etcd_client
from tests.fixtures import checkouts, features
from tests.framework.clients import binary_client
from tests.framework.cluster import Cluster, eventually
from tests.framework.network import Line
from tests.sites.two_sites import TwoSites, kill, start

pytestmark = [pytest.mark.e2e, pytest.mark.long]

MIB = 1 << 20
LINE_BYTES_PER_S = 2_000_000
VALUE_BYTES = 50_000
KEYS = 100
SHORT_LOG = {"raft": {"snapshot_log_bytes": MIB}, "storage": {"segment_bytes": MIB, "checkpoint_age_s": 1}}


class ThinLine(TwoSites):
    def __init__(self, cluster):
        super().__init__(cluster)
        names = [{node.node_id for node in site} for site in (self.a, self.b)]
        self.line = cluster.network.line = Line(*names, LINE_BYTES_PER_S)
        self.written_bytes = self.revision = 0

    def put(self, kv):
        self.revision = kv.put(f"key/{self.written_bytes // VALUE_BYTES % KEYS}", bytes(VALUE_BYTES))
        self.written_bytes += VALUE_BYTES

    def fill(self, nbytes):
        with binary_client(self.a[0]) as kv:
            for _ in range(nbytes // VALUE_BYTES):
                self.put(kv)

    @contextmanager
    def writing(self, share=0.7):
        """Write at this share of the line's rate."""
        stopped = threading.Event()

        def write():
            due_at = time.monotonic()
            with binary_client(self.a[0]) as kv:
                while not stopped.wait(due_at - time.monotonic()):
                    self.put(kv)
                    due_at += VALUE_BYTES / (share * LINE_BYTES_PER_S)

        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(write)
            try:
                yield
            finally:
                stopped.set()
                writer.result()

    def wait_for_writes(self, nbytes):
        wanted_bytes = self.written_bytes + nbytes
        eventually(lambda: self.written_bytes >= wanted_bytes, what="the writes")

    def wait_until_caught_up(self, nodes):
        """Wait until these nodes lack less than half a second of the line's capacity."""

        def has_caught_up():
            revision = min(node.health()["revision"] for node in nodes)
            return (self.revision - revision) * VALUE_BYTES < LINE_BYTES_PER_S / 2

        eventually(has_caught_up, within_s=240, what="the site to catch up")


@contextmanager
def thin_line(directory, **options):
    """Yield two sites that are not started."""
    with Cluster(directory, 6, sites="ab", proxied=True, **options) as cluster:
        yield ThinLine(cluster)


@pytest.mark.sample
def test_learners_at_different_positions_share_one_copy(tmp_path):
    with thin_line(tmp_path) as sites:
        sites.cluster.start()
        with sites.writing():
            for node in sites.b:
                node.kill()
                sites.wait_for_writes(MIB)
            start(sites.b)
            sites.wait_until_caught_up(sites.b)
        assert sites.written_bytes - MIB < sites.line.crossed_bytes < 1.5 * sites.written_bytes


def test_a_site_catches_up_after_an_outage_of_15_seconds_and_the_loss_of_each_learner(tmp_path):
    with thin_line(tmp_path) as sites:
        sites.cluster.start()
        with sites.writing():
            with sites.cut():
                for node in sites.a:
                    for other in sites.b:
                        sites.cluster.network.lose_in_flight(node, other)
                sites.line.targets, targets = (), sites.line.targets       # what is lost does not cross
                sites.wait_for_writes(21_000_000)
                sites.cluster.network.break_lossy()
                sites.line.targets = targets
            sites.wait_until_caught_up(sites.b)
            for node in sites.b:
                node.kill()
                sites.wait_for_writes(2 * MIB)
                sites.wait_until_caught_up([other for other in sites.b if other is not node])
                start([node])
                sites.wait_until_caught_up(sites.b)
        sites.cluster.wait_until_equal()
        assert sites.line.crossed_bytes < 1.25 * sites.written_bytes


def test_a_snapshot_and_the_history_cross_once(tmp_path):
    with thin_line(tmp_path, etcd=True, settings=SHORT_LOG) as sites:
        sites.cluster.start()
        kill(sites.b)
        sites.fill(2 * KEYS * VALUE_BYTES)
        eventually(lambda: all(node.health()["log_bytes"] < 8 * MIB for node in sites.a), what="a compacted log")
        sites.written_bytes = sites.line.crossed_bytes = 0
        with sites.writing():
            start(sites.b)
            sites.wait_until_caught_up(sites.b)
        for node in sites.b:
            eventually(lambda node=node: "copied the history" in node.log_text(), within_s=240, what="the history")
            assert node.metric("snapshots_installed_total") == 1
            with etcd_client(node) as etcd:
                assert etcd.call("KV/Range", key=b"key/0", revision=2).count == 1
        snapshot_bytes = sum(node.metric("snapshot_sent_bytes_total") for node in sites.a)
        assert KEYS * VALUE_BYTES < snapshot_bytes < 1.5 * KEYS * VALUE_BYTES
        history_bytes = sum(file.stat().st_size for file in sites.a[0].data_path.glob("history/*"))
        assert sites.line.crossed_bytes < 1.2 * (snapshot_bytes + history_bytes + sites.written_bytes)


@pytest.mark.xdist_group("releases")
@pytest.mark.parametrize("first_learners", [0, 1])
def test_the_sites_are_upgraded_node_by_node(tmp_path, first_learners):
    with thin_line(tmp_path) as sites:
        for node in sites.cluster:
            checkouts.start(node, checkouts.build(checkouts.PREVIOUS))
        for node in sites.cluster:
            features.wait_for_version(node, 11)
        for node in sites.b[:first_learners] + sites.a + sites.b[first_learners:]:
            assert node.stop() == 0
            start([node])
            sites.cluster.leader()
            sites.cluster.wait_until_equal()
            crossed_bytes = sites.line.crossed_bytes
            sites.fill(2 * MIB)
            sites.cluster.wait_until_equal()
            if node in sites.b[1:]:     # the leader and a feeder have the new release
                assert sites.line.crossed_bytes - crossed_bytes < 4 * MIB
        features.wait_for_version(sites.a[0], PROTOCOL_VERSION)
