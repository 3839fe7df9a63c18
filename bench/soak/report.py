"""Judges the samples of a run, and formats the tables."""

from collections.abc import Mapping, Sequence

from bench.soak.redis_loads import CACHE_QUOTA_BYTES
from bench.soak.samples import MIB, Sample
from bench.soak.trend import MIN_SAMPLES, Tolerance, Trend, judge_trend

MEMORY = Tolerance(share=0.05, amount=4)
DESCRIPTORS = Tolerance(share=0, amount=3)
DISK = Tolerance(share=0.1, amount=8, quantile=0.9)
"""The disk jumps between a few sizes as log segments come and go, so its peaks are steadier than its median."""
LATENCY = Tolerance(share=1, amount=5)
"""The speed of a shared machine varies by a factor of two. The median ignores the intervals with a restart."""
QUOTA_TOLERANCE = 0.1

SAMPLE_HEADER = (
    "| Seconds | Requests/s | p99, ms | Memory, MiB | Descriptors | Largest disk, MiB | History, MiB |\n"
    + "|---:" * 7 + "|"
)


def format_sample(sample: Sample) -> str:
    """Return a row for SAMPLE_HEADER."""
    return (
        f"| {sample.seconds:.0f} | {sample.requests_per_s:,.0f} | {sample.p99_ms:.1f} | {sample.memory_mib:.1f} "
        f"| {sample.descriptors} | {max(sample.disk_mib.values()):.1f} | {sample.history_mib:.1f} |"
    )


def judge_samples(samples: Sequence[Sample], steady: str) -> dict[str, Trend]:
    """Return the trend of each figure, or nothing if there are too few samples."""
    if len(samples) < MIN_SAMPLES:
        return {}
    return {
        f"Memory of {steady}, MiB": judge_trend([sample.memory_mib for sample in samples], MEMORY),
        f"Descriptors of {steady}": judge_trend([sample.descriptors for sample in samples], DESCRIPTORS),
        **{
            f"Disk of {name}, MiB": judge_trend([sample.disk_mib[name] for sample in samples], DISK)
            for name in samples[0].disk_mib
        },
        "p99, ms": judge_trend([sample.p99_ms for sample in samples], LATENCY),
    }


def check_quota(samples: Sequence[Sample]) -> list[str]:
    """Describe each sample in which the cache is not at its quota."""
    quota_mib = CACHE_QUOTA_BYTES / MIB
    return [
        f"the cache has {sample.cache_mib:.1f} MiB at {sample.seconds:.0f} s, but a quota of {quota_mib:g} MiB"
        for sample in samples
        if abs(sample.cache_mib / quota_mib - 1) > QUOTA_TOLERANCE
    ]


def format_trends(trends: Mapping[str, Trend]) -> list[str]:
    """Return the lines of a Markdown table."""
    if not trends:
        return [f"Trends were not judged: that needs {MIN_SAMPLES} samples after the warm-up."]
    rows = [
        f"| {name} | {trend.first:.1f} | {trend.last:.1f} | {trend.limit:.1f} | {'RISING' if trend.rising else 'ok'} |"
        for name, trend in trends.items()
    ]
    return ["| After the warm-up | First third | Last third | Limit | Trend |", "|---|---:|---:|---:|---|", *rows]
