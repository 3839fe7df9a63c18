"""Kubernetes' API server and a BullMQ queue continue across a switch and a promotion."""

import pytest

from tests.api.etcd.kubernetes import ApiError, Kubernetes, needs_kubernetes
from tests.framework.cluster import eventually
from tests.redis.queues.application import Application
from tests.redis.queues.forwarder import Forwarder
from tests.redis.queues.libraries import BULLMQ
from tests.sites.two_sites import kill, replicate, two_sites

pytestmark = [pytest.mark.e2e, pytest.mark.long]
MAPS = "/api/v1/namespaces/default/configmaps"
PATIENT = {"limits": {"request_timeout_ms": 30_000}}


@needs_kubernetes
@pytest.mark.sample
def test_kubernetes_lists_again_and_forgets_the_lost_objects(tmp_path):
    (tmp_path / "control").mkdir()
    with two_sites(tmp_path, etcd=True, settings=PATIENT) as sites, Kubernetes(tmp_path / "control") as kubernetes:
        api = kubernetes.api

        def create(name):
            return int(api.create(MAPS, {"metadata": {"name": name}})["metadata"]["resourceVersion"])

        def cached():
            return {item["metadata"]["name"] for item in api.get(MAPS, resourceVersion="0")["items"]}

        kubernetes.start_apiserver([node.etcd_url for node in sites.cluster])
        with api.watch(MAPS, resourceVersion=create("first")) as events:
            for site in "ba":
                sites.switch(site)
                create(f"in-{site}")
                assert next(events)["object"]["metadata"]["name"] == f"in-{site}"
        replicate(*sites.b)
        kill(sites.b)
        lost = eventually(lambda: create("lost"), ignoring=ApiError)
        eventually(lambda: "lost" in cached())
        kill(sites.a)
        for node in sites.b:
            node.start()
        eventually(lambda: all(node.health() for node in sites.b))
        sites.promote("b")
        assert eventually(lambda: create("new"), ignoring=(ApiError, OSError), within_s=120) > lost
        eventually(lambda: cached() == {"first", "in-b", "in-a", "new"}, ignoring=ApiError, within_s=120)


@pytest.mark.needs("npm")
def test_bullmq_runs_each_job_once_across_a_switch_and_the_replicated_ones_after_a_promotion(tmp_path):
    with (
        two_sites(tmp_path, settings=PATIENT) as sites,
        Forwarder([sites.a[0].raft_port, sites.b[0].raft_port]) as forwarder,
        Application(BULLMQ, tmp_path, RECOVER_AFTER_S="5") as application,
    ):
        application.start_workers(forwarder.port)
        application.start_producer(forwarder.port)
        for site in "ba":
            jobs = [f"{site}-{number}" for number in range(200)]
            application.submit(jobs)
            application.wait_for("ran", jobs[:1])
            sites.switch(site)
            application.wait_for("ran", jobs)
        application.wait_for("acknowledged", jobs)
        assert sorted(application.journal("ran")) == sorted(application.journal("acknowledged"))
        assert application.output() == ""

        jobs = [f"disaster-{number}" for number in range(200)]
        application.submit(jobs[:100])
        application.wait_for("acknowledged", jobs[:100])
        replicate(*sites.b)
        kill(sites.a)
        sites.promote("b")
        application.submit(jobs[100:])
        application.wait_for("ran", jobs)
