"""The frequent commands allocate no Python objects, from the socket to the log and back."""

import ctypes
import subprocess
import sysconfig

import pytest

from tests.api.redis.client import pack

COUNTER = """
#include <Python.h>
static PyMemAllocatorEx plain;
static int count;
static void *counting(void *context, size_t size) { count++; return plain.malloc(context, size); }
void start(void) {
    PyMem_GetAllocator(PYMEM_DOMAIN_OBJ, &plain);
    PyMemAllocatorEx hooked = plain;
    hooked.malloc = counting;
    count = 0;
    PyMem_SetAllocator(PYMEM_DOMAIN_OBJ, &hooked);
}
int stop(void) { PyMem_SetAllocator(PYMEM_DOMAIN_OBJ, &plain); return count; }
"""
SETUP = "SET k value|HSET h f{n} value|RPUSH l value|SADD s m{n}|ZADD z {n} m{n}|XADD x * field value"
FREQUENT = [
    "GET k", "SET k value", "HGET h f{n}", "HSET h g{n} value", "LPUSH l value", "RPOP l", "BRPOP l 0", "SADD s n{n}",
    "ZADD z {n} n{n}", "ZPOPMIN z", "XADD x * field value", "MULTI|HSET h f{n} other|LPUSH l value|EXEC",
]  # fmt: skip


@pytest.fixture(scope="module")
def counter(tmp_path_factory):
    library = tmp_path_factory.mktemp("allocations") / "counter.so"
    command = ["cc", "-shared", "-fPIC", f"-I{sysconfig.get_path('include')}", "-xc", "-", "-o", library]
    subprocess.run(command, input=COUNTER, text=True, check=True)
    return ctypes.PyDLL(library)


@pytest.mark.parametrize("unit", [*FREQUENT, "LCS k k"])
def test_allocations_grow_with_the_batches_and_pages_but_not_with_the_commands(share, counter, unit):
    def allocations(client, unit, numbers):
        commands = [*(command for n in numbers for command in unit.format(n=n).split("|")), "ECHO end"]
        data = b"".join(map(pack, commands))
        counter.start()
        try:
            client.send(data)
            output = b""
            while not output.endswith(b"end\r\n"):     # decoding it would allocate
                output += client.input.read1(1 << 20) or pytest.fail("the connection has ended")
            assert b"\n-" not in output
        finally:
            count = counter.stop()
        return count

    few, many = [], []
    # The node's timers allocate too, so the quietest round counts.
    while not many or (min(many) - min(few) >= 700 and len(many) < 10):
        client = share(raft={"heartbeat_timeout_ms": 500, "election_timeout_ms": 1500}).connect()
        allocations(client, SETUP if unit in FREQUENT else "SET k value", range(1100))
        few += [allocations(client, unit, range(start, start + 10)) for start in (0, 10)]
        many.append(allocations(client, unit, range(20, 1030)))
    assert (min(many) - min(few) < 700) == (unit in FREQUENT), (few, many)
