"""The router's map of shards, which a blocking client also reads from the caller's thread."""

import asyncio

from fastkv.client import router as routing
from fastkv.client.addresses import parse_endpoints
from fastkv.client.settings import Settings
from fastkv.model.shard_map import Endpoints, Shard, slot_of


def test_every_key_has_a_route_while_new_shards_are_learned(monkeypatch):
    keys = [b"a", b"b"]
    shards = [
        Shard(key.decode(), 1 << slot_of(key), 1, (Endpoints("n1", f"127.0.0.1:{port}", "", ""),))
        for port, key in enumerate(keys, 1)
    ]

    async def learn():
        router = routing.Router(parse_endpoints("127.0.0.1:1"), Settings(), exactly_once=False)
        make_route, interim = routing.Route, []

        def make_route_and_look_up(*arguments):
            interim.extend(map(router.route, keys))
            return make_route(*arguments)

        monkeypatch.setattr(routing, "Route", make_route_and_look_up)
        try:
            router.seed.cluster.on_shards(shards)
            assert set(interim) == {router.seed}
            assert [router.route(key).cluster.endpoints[0].port for key in keys] == [1, 2]
        finally:
            await router.close()

    asyncio.run(learn())
