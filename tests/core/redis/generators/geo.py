"""Random geospatial commands."""

from tests.core.redis.arguments import disturb, element, key
from tests.core.redis.differential import unordered

MAX_LATITUDE = 85.05112878
PLACES = [(13.4, 52.5), (0, 0), (-58.4, -34.6), (179.9, -16.8)]
SEARCHES = ["georadius", "georadius_ro", "georadiusbymember", "georadiusbymember_ro", "geosearch"]


def point(rng):
    if rng.random() < 0.02:
        return rng.choice([[181, 0], [0, -85.1], ["x", 0], [0, ""], ["inf", 0], ["nan", 1]])
    (longitude, latitude), spread = rng.choice(PLACES), rng.choice([0.001, 0.3, 5])
    return [(longitude + rng.uniform(-spread, spread) + 180) % 360 - 180, latitude + rng.uniform(-spread, spread)]


def lengths(rng, count):
    if rng.random() < 0.04:
        return [*rng.choices([-1, "x", "", 0, 5], k=count), rng.choice(["m", "yards", ""])]
    unit = rng.choice(["m", "KM", "ft", "mi"])
    return [*(rng.choice([30, 300, 1000]) * rng.uniform(0.5, 1) for _ in range(count)), unit]


def options(rng, *further):
    choices = [["withdist"], ["WITHHASH"], ["withcoord"], ["asc"], ["desc"], ["count", rng.randint(0, 20)], *further]
    if rng.random() < 0.05:     # which members ANY selects is unspecified, so let it select all
        choices = [["any"], ["count", 10_000]]
    return [word for option in rng.sample(choices, rng.randrange(3)) for word in option]


def area(rng):
    parts = [
        rng.choice([["frommember", element(rng, 30)], ["FROMLONLAT", *point(rng)]]),
        rng.choice([["byradius", *lengths(rng, 1)], ["bybox", *lengths(rng, 2)]]),
        rng.choice([["frommember", "1"], ["bybox", 1, 1, "m"], ["byradius", 1], ["asc"]]),
    ]
    return [word for part in rng.sample(parts[: 2 if rng.random() < 0.9 else 3], 2) for word in part]


def command(rng):
    members = [element(rng, 30) for _ in range(rng.randrange(4))]
    added = [word for _ in range(rng.choice([1, 3, 12])) for word in (*point(rng), element(rng, 30))]
    stores = [rng.choice(["store", "STOREDIST"]), "result"]
    return disturb(rng, rng.choice([
        ["geoadd", key(rng), *added],
        ["geoadd", key(rng), *rng.sample(["nx", "XX", "ch"], rng.randrange(3)), *added],
        [rng.choice(["geopos", "geohash"]), rng.choice([key(rng), "result", "edges"]), *members],
        ["geoadd", "edges", rng.choice([-180, 0, 180]), rng.choice([-1, 0, 1]) * MAX_LATITUDE, element(rng, 30)],
        ["geodist", key(rng), element(rng, 30), element(rng, 30), *lengths(rng, 0)[: rng.randrange(2)]],
        [rng.choice(SEARCHES[:2]), key(rng), *point(rng), *lengths(rng, 1), *options(rng, stores)],
        [rng.choice(SEARCHES[2:4]), key(rng), element(rng, 30), *lengths(rng, 1), *options(rng, stores)],
        ["geosearch", key(rng), *area(rng), *options(rng, ["storedist"])],
        ["geosearchstore", "result", key(rng), *area(rng), *options(rng, ["storedist"], ["storedist"])],
        ["zrange", "result", 0, -1, "withscores"],
    ]))  # fmt: skip


NORMALISE = dict.fromkeys(SEARCHES, unordered)
