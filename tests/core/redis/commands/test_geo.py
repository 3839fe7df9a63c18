"""Geospatial commands in the engine."""

import math
import random

import pytest

from tests.core.redis.differential import installed, parse
from tests.core.redis.generators.geo import MAX_LATITUDE, NORMALISE, command
from tests.core.redis.local import LocalEngine
from tests.seeds import seeds

EARTH_RADIUS_M = 6372797.560856


@installed
@pytest.mark.parametrize("seed", seeds(10))
def test_random_commands_match_redis(compare, seed):
    compare(command, seed, normalise=NORMALISE, events=True)


def distance_m(first, second):
    """Measure with the chord between the points, which the engine does not use."""

    def vector(longitude, latitude):
        east, north = math.radians(longitude), math.radians(latitude)
        return math.cos(north) * math.cos(east), math.cos(north) * math.sin(east), math.sin(north)

    return 2 * EARTH_RADIUS_M * math.asin(min(1, math.dist(vector(*first), vector(*second)) / 2))


def members_in(reply):
    return [int(member.value) for member in parse(reply).value]


@pytest.mark.parametrize("seed", seeds(4))
def test_a_search_finds_every_member_in_its_area_in_order(seed):
    """Also across the date line, around the poles, on the edges of the map, and in areas larger than the Earth."""
    rng, local = random.Random(seed), LocalEngine()

    def anywhere():
        east = rng.choice([1, 1 - rng.random() ** 6, rng.random(), rng.random()])
        north = 1 - rng.random() ** rng.choice([1, 6])
        return rng.choice([-180, 180]) * east, rng.choice([-MAX_LATITUDE, MAX_LATITUDE]) * north

    local("geoadd", "places", *(word for number in range(300) for word in (*anywhere(), number)))
    positions = parse(local("geopos", "places", *range(300))).value
    points = [tuple(float(degrees.value) for degrees in position.value) for position in positions]
    for _ in range(40):
        center, width, height = anywhere(), 10 ** rng.uniform(4, 7.7), 10 ** rng.uniform(4, 7.7)
        distances = [distance_m(center, each) for each in points]
        in_circle = {number for number in range(300) if distances[number] <= width}
        in_box = {
            number
            for number, (longitude, latitude) in enumerate(points)
            if distance_m(center, (center[0], latitude)) <= height / 2
            and distance_m((longitude, latitude), (center[0], latitude)) <= width / 2
        }
        for shape, expected in ((["byradius", width], in_circle), (["bybox", width, height], in_box)):
            search = ["geosearch", "places", "fromlonlat", *center, *shape, "m"]
            nearest_first = members_in(local(*search, "asc"))
            assert sorted(nearest_first) == sorted(expected)
            found = [distances[number] for number in nearest_first]
            assert found == pytest.approx(sorted(found))
            assert [distances[number] for number in members_in(local(*search, "desc"))] == pytest.approx(found[::-1])
            some = members_in(local(*search, "count", 3, "any"))
            assert len(set(some) & expected) == len(some) == min(3, len(expected))


def test_the_nearest_members_are_found_among_more_than_fit_in_a_request():
    local = LocalEngine()
    for start in range(0, 20_000, 1000):
        local("geoadd", "line", *(word for n in range(start, start + 1000) for word in (n / 1000, 0, n)))
    local.set_limits(memory_bytes=1 << 20)
    search = "geosearch line fromlonlat 20 0 byradius 5000 km"
    assert local(search).startswith(b"-ERR")
    assert members_in(local(f"{search} count 3")) == [19_999, 19_998, 19_997]
    assert members_in(local(f"{search} count 2 desc")) == [0, 1]


@pytest.mark.parametrize("score", ["inf", "-inf", "1e300", "-1", "0.5"])
def test_any_score_gives_a_valid_position(score):
    local = LocalEngine()
    local("zadd", "places", score, "odd")
    longitude, latitude = (float(degrees.value) for degrees in parse(local("geopos places odd")).value[0].value)
    assert abs(longitude) <= 180
    assert abs(latitude) <= MAX_LATITUDE
    assert local("geosearch places frommember odd bybox inf inf km count 1").startswith(b"*")
