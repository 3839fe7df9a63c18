"""A shard that is down counts as failed only if a majority of the shards cannot reach it."""

from types import SimpleNamespace

import pytest

from fastkv.api.redis.topology.other_shards import describe_others
from fastkv.model.shard_map import Endpoints, Shard


@pytest.mark.parametrize(("reached", "has_failed"), [
    pytest.param({}, False, id="two shards"),
    pytest.param({"c": ("a",)}, True, id="confirmed"),
    pytest.param({"c": ("a", "b")}, False, id="one broken link"),
    pytest.param({"c": ()}, False, id="release 0.5 reports nothing"),
    pytest.param({"c": ("a", "d"), "d": ("a", "b", "c")}, False, id="half"),
])  # fmt: skip
def test_a_majority_turns_a_suspicion_into_a_failure(reached, has_failed):
    """Shard a cannot reach b. `reached` has the shards that each of the others reaches."""
    current = {name: SimpleNamespace(responding=names, offline=[]) for name, names in reached.items()}
    node = Endpoints("node-1", "host:9001", "host:8081", "host:7000")
    others = [Shard(name, 1 << slot, 1, (node,)) for slot, name in enumerate(["b", *reached])]
    remotes = {each.name: SimpleNamespace(description=current.get(each.name), is_down=False) for each in others}
    remotes["b"].is_down = True
    topology = SimpleNamespace(others=others, nearby=others, remotes=remotes, current=current)
    down, *healthy = describe_others(SimpleNamespace(shards=SimpleNamespace(name="a"), topology=topology))
    assert (down.primary.is_online, down.is_suspected) == (not has_failed, not has_failed)
    assert all(shard.primary.is_online and not shard.is_suspected for shard in healthy)
