"""Random requests of etcd's KV, Lease and Watch services, on a few keys so that they interact."""

from fastkv.api.etcd.schema import pb

NAMES = (b"\0", b"a", b"a\0", b"b", b"b/1", b"b/2", b"b" * 600, b"c", b"\xff", b"\xff\xff")
"""Few enough that Go's sort keeps equal items in order."""


class Requests:
    """`revision` is the store's current revision, and `leases` has the IDs that requests may name."""

    def __init__(self, random, leases=(7, 8)):
        self.random, self.leases, self.revision = random, leases, 1

    def chance(self, probability):
        return self.random.random() < probability

    def keys(self):
        key = self.random.choice(NAMES) if self.chance(0.995) else b""
        return {"key": key, "range_end": self.random.choice((*NAMES, b"\0", b"\0")) if self.chance(0.5) else b""}

    def some_revision(self):
        return self.random.choice((0, -1, self.revision, self.revision + 1, self.revision - self.random.randrange(9)))

    def value(self):
        return self.random.choice((b"", b"x", b"y", b"z" * 200, b"z" * 20_000))

    def range(self):
        request = pb.RangeRequest(
            **self.keys(), limit=self.random.choice((0, 0, 1, 2, -1, 1 << 40)), keys_only=self.chance(0.2),
            count_only=self.chance(0.1), serializable=self.chance(0.1),
        )  # fmt: skip
        if self.chance(0.3):
            request.sort_order, request.sort_target = self.random.randrange(3), self.random.randrange(5)
        for name in ("min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"):
            if self.chance(0.04):
                setattr(request, name, self.some_revision())
        if self.chance(0.2):
            request.revision = self.some_revision()
        return request

    def put(self):
        ignore_value, ignore_lease = self.chance(0.05), self.chance(0.05)
        return pb.PutRequest(
            key=self.keys()["key"], prev_kv=self.chance(0.4), ignore_value=ignore_value, ignore_lease=ignore_lease,
            value=self.value() if not ignore_value or self.chance(0.1) else b"",
            lease=self.random.choice(self.leases) if self.chance(0.2) else 0,
        )  # fmt: skip

    def delete(self):
        return pb.DeleteRangeRequest(**self.keys(), prev_kv=self.chance(0.5))

    def compare(self):
        operands = {
            "version": self.random.randrange(-1, 3), "create_revision": self.some_revision(),
            "mod_revision": self.some_revision(), "value": self.value(), "lease": self.random.choice((0, *self.leases)),
        }  # fmt: skip
        target = self.random.randrange(5)
        name = list(operands)[target if self.chance(0.9) else self.random.randrange(5)]
        result = self.random.randrange(4) if self.chance(0.95) else 9
        target = target if self.chance(0.95) else 9
        return pb.Compare(**self.keys(), result=result, target=target, **{name: operands[name]})

    def operation(self, depth):
        choice = self.random.random()
        if choice < 0.15 and depth < 4:
            return pb.RequestOp(request_txn=self.txn(depth + 1))
        if choice < 0.55:
            return pb.RequestOp(request_range=self.range())
        if choice < 0.9:
            return pb.RequestOp(request_put=self.put())
        return pb.RequestOp(request_delete_range=self.delete()) if choice < 0.995 else pb.RequestOp()

    def txn(self, depth=1):
        return pb.TxnRequest(
            compare=[self.compare() for _ in range(self.random.randrange(3))],
            success=[self.operation(depth) for _ in range(self.random.randrange(4))],
            failure=[self.operation(depth) for _ in range(self.random.randrange(4))],
        )

    def lease(self):
        return pb.LeaseID(ID=self.random.choice((*self.leases, 0, 404)))

    def grant(self):
        return pb.LeaseGrantRequest(ID=self.random.choice(self.leases), TTL=self.random.choice((3600, 7200, 1 << 40)))

    def time_to_live(self):
        return pb.LeaseTimeToLiveRequest(ID=self.lease().ID, keys=self.chance(0.8))

    def watch(self):
        start = self.random.choice((0, self.revision, max(1, self.revision + self.random.randrange(-30, 9))))
        return pb.WatchCreateRequest(
            **self.keys(), start_revision=start, prev_kv=self.chance(0.5), fragment=self.chance(0.2),
            filters=self.random.choice(([], [], [pb.FilterType.NOPUT], [pb.FilterType.NODELETE])),
            watch_id=self.random.choice((0, 5)),
        )  # fmt: skip
