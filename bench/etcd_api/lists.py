"""The time for a paged list at one revision, as kube-apiserver reads it."""

import time

from bench.compare.system import BenchmarkError
from bench.etcd_api.stores import Store

PAGE_KEYS = 500
"""The default of kubectl and of Kubernetes' informers."""


def key(number: int) -> bytes:
    """Return the key at a position of the list."""
    return b"list/%011d" % number


def list_ms(store: Store, count: int) -> float:
    """List the first `count` keys, and return the time. Raises BenchmarkError if a page is wrong."""
    with store.connect() as client:
        # A new revision, so that nothing that a store remembers from an earlier round applies.
        revision = client.call("KV/Put", key=b"round").header.revision
        start, left = key(0), count
        began = time.perf_counter()
        while left:
            page = client.call("KV/Range", key=start, range_end=key(count), limit=PAGE_KEYS, revision=revision)
            if page.count != left or len(page.kvs) != min(left, PAGE_KEYS):
                raise BenchmarkError(f"{store.name} listed {len(page.kvs)} of {page.count} keys, with {left} left")
            start, left = page.kvs[-1].key + b"\0", left - len(page.kvs)
        return (time.perf_counter() - began) * 1000
