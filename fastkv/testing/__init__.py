"""Throwaway servers for an application's own tests. See docs/testing-your-application.md.

    with fastkv.testing.TemporaryCluster(nodes=3) as cluster, cluster.connect() as kv:
        kv.put("greeting", "hello")
        cluster.kill_leader()
        assert kv.get("greeting").text == "hello"

For pytest fixtures, add `pytest_plugins = ["fastkv.testing.plugin"]` to the top-level conftest.py.
"""

from fastkv.testing.cluster import TemporaryCluster, TemporaryNode

__all__ = ["TemporaryCluster", "TemporaryNode"]
