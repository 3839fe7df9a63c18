"""Processors are scarce while the loop waits for one."""

from fastkv.server.process.cpu_pressure import CpuPressure


def test_only_the_time_since_the_last_sample_counts(tmp_path):
    counters = tmp_path / "schedstat"
    processors = CpuPressure(counters)

    def look(now_s, ran_ms, waited_ms):
        counters.write_text(f"{ran_ms * 10**6} {waited_ms * 10**6} 7\n")
        return processors.was_contended(now_s)

    assert [look(1000, 100, 50), look(1001, 600, 350)] == [False, True]
    assert look(1010, 650, 355), "an idle period changes nothing"
    assert not look(1011, 1200, 360)


def test_a_kernel_that_does_not_count(tmp_path):
    assert not CpuPressure(tmp_path / "none").was_contended(1.0)
