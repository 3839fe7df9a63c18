"""The profiler's parsing and arithmetic, on sample `perf` output."""

import pytest

from bench.profile import critical_path, perf
from bench.profile.perf import Call

pytestmark = pytest.mark.long

LEADER, FAST, SLOW, CLIENT = 1, 2, 3, 30


def test_samples_are_attributed_to_components():
    files = [
        "[kernel.kallsyms]", "/lib/python3.11/site-packages/fastkv/_core/log/entry.cpython-311-x86_64-linux-gnu.so",
        "/fastkv/_compiled__mypyc.cpython-311-x86_64-linux-gnu.so", "/lib/libpython3.11.so.1.0",
        "/lib/python3.11/site-packages/uvloop/loop.cpython-311-x86_64-linux-gnu.so",
    ]  # fmt: skip
    assert perf.samples(f" 7  7f00 ({file})" for file in files) == {7: dict.fromkeys(perf.COMPONENTS, 1)}


@pytest.mark.parametrize("fields", ["fd: 0x0000001e, buf: 0x7f", "[FAILED TO PARSE] __syscall_nr=1 fd=0x1e buf=0x7f"])
def test_system_calls_are_matched_by_thread(fields):
    lines = [
        f" 7/7  1.000000: syscalls:sys_enter_write: {fields}",
        " 7/8  2.000000:    raw_syscalls:sys_exit: NR 281 = 1",
        " 7/7  3.000000:    raw_syscalls:sys_exit: NR 1 = 80",
    ]
    assert list(perf.calls(lines)) == [Call(2e6, 2e6, 7, False, "", -1), Call(1e6, 3e6, 7, True, "send", 30)]


@pytest.mark.sample
def test_critical_path_follows_the_follower_that_syncs_first():
    one = [
        (0, 1, LEADER, True, "receive", CLIENT), (10, 11, LEADER, True, "send", 20),
        (25, 26, SLOW, True, "receive", 9), (30, 31, FAST, True, "receive", 9), (40, 300, SLOW, False, "sync", 5),
        (60, 61, FAST, False, "store", 5), (61, 100, FAST, False, "sync", 5), (101, 102, FAST, False, "send", 6),
        (150, 151, FAST, True, "send", 8), (210, 211, LEADER, True, "receive", 21),
        (280, 281, LEADER, True, "send", CLIENT),
    ]  # fmt: skip
    calls = [Call(start + began, start + ended, *rest) for start in (0, 360, 720) for began, ended, *rest in one]
    assert critical_path.stage_times_us(calls, LEADER) == [10, 20, 30, 40, 50, 60, 70, 80]
