"""Random arguments for the comparisons of lists, hashes and sets."""

import random

INT64_MAX = 2**63 - 1


def key(rng: random.Random) -> str:
    """Return a key. The one named `text` is often a string."""
    return rng.choices(["a", "b", "c", "d", "text"], [8, 5, 3, 1, 1])[0]


def keys(rng: random.Random) -> list[str]:
    return [key(rng) for _ in range(rng.randint(1, 3))]


def element(rng: random.Random, variety: int = 12) -> bytes:
    """Return an element: mostly a short one, but also empty, binary or longer than a page."""
    if rng.random() < 0.1:
        return rng.choice([b"", b"\0\r\n\xff", b"x" * 300, b"x" * 9000, b"x" * 9000 + b"y"])
    return rng.choice([b"%d", b"item:%d"]) % rng.randrange(variety)


def elements(rng: random.Random) -> list[bytes]:
    """Return a few elements, or sometimes enough for several pages."""
    if rng.random() < 0.08:
        return [element(rng, 400) for _ in range(2 * rng.randint(50, 200))]
    return [element(rng) for _ in range(rng.choice([1, 2, 2, 4]))]


def integer(rng: random.Random) -> int | str:
    """Return an index or a count, which may be extreme or invalid."""
    if rng.random() < 0.12:
        return rng.choice([INT64_MAX, -INT64_MAX, -INT64_MAX - 1, INT64_MAX + 1, "", "x", "1.5", "01"])
    return rng.choice([rng.randint(-2, 3), rng.randint(-2, 3), rng.randint(-10, 10), rng.randint(-300, 300)])


def options(rng: random.Random, *names: str) -> list[int | str]:
    """Return options that take an integer, in any order and possibly repeated."""
    return [word for _ in range(rng.randint(0, len(names) + 1)) for word in (rng.choice(names), integer(rng))]


def disturb(rng: random.Random, command: list) -> list:
    """Return the command; sometimes with a word more or less, or instead one that changes a key's type or expiry."""
    if rng.random() < 0.9:
        return command
    return rng.choice([
        command[:-1], [*command, "count"], [*command, "1"], ["set", "text", "v"], ["del", key(rng)],
        ["expire", key(rng), 1000], ["persist", key(rng)],
    ])  # fmt: skip
