"""Random commands on strings that are long enough to be edited in place."""

LONG = 16 << 10
KEYS = ["a", "b", "c"]


def random_command(rng):
    key, other = rng.sample(KEYS, 2)
    offset = rng.choice([rng.randrange(LONG + 3000), 512 * rng.randrange(40) + rng.randrange(-2, 3) + 2])
    bit, data = 8 * offset + rng.randrange(8), rng.randbytes(rng.choice([0, 1, 9, 600, 1000, 3000]))
    field = rng.choice(["u1", "i8", "u13", "u63", "i64"])
    if rng.random() < 0.06:
        return rng.choice([
            ["del", key], ["set", key, rng.randbytes(LONG + rng.randrange(-5, 900))], ["setbit", key, 8 * LONG + 7, 1],
            ["copy", key, other, "replace"], ["rename", key, other], ["bitop", "xor", key, key, other], ["get", key],
            ["eval", "redis.call('set',KEYS[1],ARGV[1]) return redis.call('append',KEYS[1],1)", 1, key, b"x" * LONG],
        ])  # fmt: skip
    return rng.choice([
        ["setbit", key, bit, rng.randrange(2)], ["setrange", key, offset, data], ["append", key, data[:600]],
        ["bitfield", key, "incrby", field, bit, rng.randrange(999), "get", field, bit + 3, "set", "u8", bit + 99, 7],
        ["getbit", key, bit], ["getrange", key, offset, offset + 700], ["getrange", key, -600, -1], ["strlen", key],
        ["bitcount", key, bit, bit + rng.randrange(999), "bit"], ["bitpos", key, rng.randrange(2), bit, -1, "bit"],
        ["expire", key, 1000], ["persist", key], ["type", key], ["object", "encoding", key],
    ])  # fmt: skip
