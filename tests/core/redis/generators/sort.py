"""Random SORT commands, and changes of the keys that they read."""


GETS = ["#", "w*", "h*->f", "h*->missing", "h*->", "w*->f", "h*", "constant", "*"]
INVALID = [["limit", 1], ["limit", "x", 1], ["by"], ["get"], ["store"], ["unknown"]]


def change(rng):
    number = rng.randrange(12)
    element = rng.choice([number] * 30 + ["word", ""])
    return rng.choice([
        ["rpush", "list", element, rng.randrange(12)],
        ["sadd", "set", element],
        ["zadd", "zset", rng.randrange(5), element],
        ["set", f"w{number}", rng.choice([rng.randrange(5)] * 20 + ["1.5", "-inf", " 2", "", "nan", "word"])],
        ["hset", f"h{number}", "f", rng.randrange(5)],
        rng.choice([["del", rng.choice(["list", "set", "zset", f"w{number}"])], ["expire", "out", 10_000]]),
    ])  # fmt: skip


def command(rng):
    if rng.random() < 0.5:
        return change(rng)
    key = rng.choice(["list", "set", "zset"] * 4 + ["missing", "w1", "h1"])
    by = rng.choice([None, None, "w*", "h*->f", "nosort"])
    options = [["get", pattern] for pattern in rng.sample(GETS, rng.choice([0, 0, 1, 3]))]
    options += [[word] for word in rng.sample(["asc", "DESC"], rng.randrange(3))]
    if by:
        options.append(["by", by])
    if rng.random() < 0.3 or (key, by) == ("set", "nosort"):        # without STORE, Redis leaves that order open
        options.append(["store", "out"])
    # Redis specifies no order for equal strings of BY, but keeps that of a list unless there is a LIMIT.
    has_ties = by not in (None, "nosort")
    if rng.random() < 0.4 and (key == "list" or not has_ties):
        options.append(["alpha"])
    if rng.random() < 0.4 and not (has_ties and ["alpha"] in options):
        options.append(["limit", rng.choice([-1, 0, 1, 3, 2**63 - 1]), rng.choice([-2, -1, 0, 2, 5, 2**63 - 1])])
    rng.shuffle(options)
    if rng.random() < 0.05:
        options.append(rng.choice(INVALID))
    sort = [rng.choice(["sort"] * 3 + ["sort_ro"]), key, *[word for option in options for word in option]]
    return rng.choice([sort] * 4 + [["lrange", "out", 0, -1]])
