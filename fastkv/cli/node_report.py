"""Prints a report that has a part for each node, for each shard that --endpoints and --shard select."""

from collections.abc import Callable
from typing import Any

from fastkv.cli.output import Exit, covered_shard, exit_on_error, print_json

Report = dict[str, Any]


def report_nodes(
    endpoints: str, timeout_s: float, collect: Callable[[str], Report], show: Callable[[Report], None],
    status_of: Callable[[Report], Exit], *, as_json: bool,
) -> Exit:  # fmt: skip
    """Call `collect` with each shard's endpoints, and print the results as text or as one JSON document.

    Returns the exit status of the first shard that has a problem.
    """
    from fastkv.cli.shard_choice import each_shard  # `cluster up` and `--help` do not need the client

    reports: dict[str, Report] = {}
    with exit_on_error(as_json=as_json):
        for addresses in each_shard(endpoints, timeout_s):
            report = reports[covered_shard()] = collect(addresses)
            if not as_json:
                show(report)
    if as_json:
        print_json(_merge(reports) if len(reports) > 1 else report)
    return next(filter(None, map(status_of, reports.values())), Exit.DONE)


def _merge(reports: dict[str, Report]) -> Report:
    """Return one report with the fields of a single shard's. Each row names its shard."""
    merged: Report = {}
    for shard, report in reports.items():
        for name, value in report.items():
            labelled = [{**row, "shard": shard} for row in value] if isinstance(value, list) else value
            merged[name] = _combine(merged[name], labelled) if name in merged else labelled
    return {**merged, "shards": list(reports)}


def _combine(first: Any, second: Any) -> Any:
    match first:
        case bool():
            return first and second
        case int() | list():
            return first + second
        case dict():
            return first | second
        case _:
            return None if second is None else first        # as for `leader`: null if any shard has none
