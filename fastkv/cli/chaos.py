"""`fastkv chaos`: fault injection on a real cluster, and linearizability checks of client histories."""

import asyncio
import itertools
import random
import signal
import sys
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

import click

from fastkv.cli.installation import require_server
from fastkv.cli.options import NonEmptyPath, Seconds, json_option
from fastkv.cli.output import Exit, exit_on_error, fail, print_json
from fastkv.cli.scope import Scope, shard_scope

if TYPE_CHECKING:
    from fastkv.chaos.checks.queue_checker import QueueReport
    from fastkv.chaos.checks.run_checker import RunResult
    from fastkv.chaos.display.report import Report
    from fastkv.chaos.run import RunPlan

MODES = {
    "random-failures": "Kill, pause, restart and replace nodes, and make links slow, lossy or half-open.",
    "network-partition": "Partition the network: one-way, two-way, isolated leader, split and flapping.",
    "load-test-with-failures": "Inject both kinds of faults less often, with many more clients and larger values.",
    "two-sites": "Switch between two distant sites under faults. Then cut off the active one, and promote the other.",
    "two-shards": "Inject both kinds of faults into a shard, while another shard forwards Redis commands to it.",
}
DEFAULT_OUTPUT = Path("data") / "chaos"
SEED_LIMIT = 1 << 32


class _Group(click.Group):
    """A group that lists the valid modes when given an unknown one."""

    def resolve_command(
        self, context: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        name = args[0]
        if self.get_command(context, name) is None and not name.startswith("-"):
            fail(f"unknown mode {name!r}: choose {', '.join(MODES)}", "USAGE", Exit.USAGE)
        return super().resolve_command(context, args)


@click.group(cls=_Group)
def chaos() -> None:
    """Inject faults into a test cluster and check its clients' history.

    The exit status is 0 only if no acknowledged write was lost, the history is linearizable, all nodes converge, and
    enough faults were injected for a conclusive result.

    \b
    Example:
      fastkv chaos random-failures --seconds 60 --seed 7
      fastkv chaos check data/chaos/random-failures-7/history.jsonl
    """


def _mode_command(mode: str, text: str) -> click.Command:
    @click.command(name=mode, help=f"{text}\n\n\b\nExample:\n  fastkv chaos {mode} --seconds 60 --seed 7 --json")
    @click.option("--seconds", type=Seconds(1, 86_400), default=120.0, show_default=True,
                  help="Duration of the run; extended if needed for a conclusive result.")  # fmt: skip
    @click.option("--seed", type=click.IntRange(0, SEED_LIMIT - 1), metavar="S",
                  help="The same seed selects the same faults. [default: random]")  # fmt: skip
    @click.option("--nodes", type=click.Choice(["3", "5"]), default="3", show_default=True, help="Cluster size.")
    @click.option("--network", type=click.Choice(["proxies", "namespaces"]), default="proxies", show_default=True,
                  help="Fault mechanism: proxies are unprivileged; namespaces drop packets and need root.")  # fmt: skip
    @click.option("--output", type=NonEmptyPath(file_okay=False), metavar="DIR",
                  help="Directory for the history, verdict and chart. [default: data/chaos/MODE-SEED]")  # fmt: skip
    @click.option("--pop-recovery/--no-pop-recovery", default=True, show_default=True,
                  help="Set server.redis_pop_recovery. With it, unknown pops must lose no job.")  # fmt: skip
    @json_option
    @shard_scope(Scope.NO_CLUSTER)
    def command(
        seconds: float, seed: int | None, nodes: str, network: str, output: Path | None, pop_recovery: bool,
        as_json: bool,
    ) -> None:  # fmt: skip
        _run_mode(mode, seconds, seed, int(nodes), network, output, as_json, pop_recovery=pop_recovery)

    return command


for _mode, _text in MODES.items():
    chaos.add_command(_mode_command(_mode, _text))


def _run_mode(
    mode: str, seconds: float, seed: int | None, nodes: int, network: str, output: Path | None, as_json: bool,
    *, pop_recovery: bool,
) -> None:  # fmt: skip
    require_server()
    from fastkv.chaos.injection import namespaces
    from fastkv.chaos.injection.network import PrerequisiteError
    from fastkv.chaos.run import RunPlan

    seed = random.randrange(SEED_LIMIT) if seed is None else seed
    with exit_on_error(as_json=as_json):
        try:
            if network == "namespaces":
                namespaces.check()
                namespaces.enter()
            directory = _output_directory(output, f"{mode}-{seed}")
            verdict = _execute(RunPlan(mode, seconds, seed, nodes, network, directory, pop_recovery))
        except PrerequisiteError as missing:
            fail(str(missing), missing.code, Exit.USAGE, as_json=as_json)
        except OSError as error:
            fail(f"cannot run: {error}", "FAILED", Exit.FAILED, as_json=as_json)
        except KeyboardInterrupt:
            fail("interrupted: the history was not checked", "INTERRUPTED", Exit.FAILED, as_json=as_json)
    summary = {**verdict.as_dict(), "mode": mode, "seed": seed, "nodes": nodes, "network": network}
    if as_json:
        print_json({**summary, "directory": str(directory)})
    else:
        _print_summary(summary, directory)
    sys.exit(Exit.DONE if verdict.passed else Exit.FAILED)


def _output_directory(output: Path | None, name: str) -> Path:
    """Return an empty output directory, creating it if needed, so that two runs never share one."""
    if output is None:
        names = itertools.chain((name,), (f"{name}-{number}" for number in itertools.count(2)))
        output = next(DEFAULT_OUTPUT / each for each in names if not (DEFAULT_OUTPUT / each).exists())
    output.mkdir(parents=True, exist_ok=True)
    if any(output.iterdir()):
        fail(f"{output} is not empty: choose another --output", "USAGE", Exit.USAGE)
    return output.absolute()


def _execute(plan: RunPlan) -> RunResult:
    """Execute the run on a new event loop. Raises KeyboardInterrupt on Ctrl-C or SIGTERM."""
    import uvloop

    from fastkv.chaos.display.progress import Progress
    from fastkv.chaos.run import run

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        # Background jobs of a shell ignore SIGINT, but the SIGTERM handler below relies on it.
        if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
            signal.signal(signal.SIGINT, signal.default_int_handler)
        before = signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
        try:
            return runner.run(run(plan, Progress()))
        finally:
            signal.signal(signal.SIGTERM, before)


def _print_summary(summary: dict[str, Any], directory: Path) -> None:
    """Print the human-readable result of a run."""
    figures = summary["figures"]
    gap = figures["median_gap_after_leader_kill_ms"]
    faults = ", ".join(f"{kind} {count}" for kind, count in sorted(figures["faults"].items()))
    lines = {
        "operations": f"{figures['operations']:,}: {figures['ok']:,} ok, {figures['failed']:,} failed, "
                      f"{figures['unknown']:,} unknown",
        "acknowledged lost": f"{figures['acknowledged_lost']} of {figures['acknowledged_writes']:,} writes",
        "linearizable": figures["linearizable"],
        "watched": f"{figures['changes_told']:,} changes, {figures['past_reads']:,} historical reads",
        "queued jobs": f"{figures['jobs_pushed']:,} pushed, {figures['jobs_popped']:,} popped, "
                       f"{figures['jobs_repeated']:,} repeated, {figures['unknown_pops']:,} pops with unknown outcome",
        "availability": f"{figures['availability']:.2%} completed within 1 s, for clients that know all nodes",
        "longest write gap": f"{figures['longest_write_gap_s']:.2f} s",
        "after a leader kill": "none was killed" if gap is None else f"{gap:.0f} ms without a write (median of "
                                                                   f"{figures['leader_kills']})",
        "leader changes": str(figures["leader_changes"]),
        "faults": f"{faults}; {figures['faults_without_effect']} without effect",
        "output": str(directory),
    }  # fmt: skip
    click.echo(f"{summary['mode']}, seed {summary['seed']}, {summary['nodes']} nodes, {figures['seconds']:.0f} s")
    for name, text in lines.items():
        click.echo(f"  {name:<20} {text}")
    for text in summary["violations"]:
        click.echo(click.style(f"  violation: {text}", fg="red"))
    for text in summary["missing"]:
        click.echo(click.style(f"  insufficient: {text}", fg="yellow"))
    if summary["explanation"]:
        click.echo(summary["explanation"])
    colour = {"PASS": "green", "FAIL": "red"}.get(summary["outcome"], "yellow")
    click.echo(click.style(summary["outcome"], fg=colour, bold=True))


@chaos.command()
@click.argument("history", type=NonEmptyPath())
@click.option("--max-steps", type=click.IntRange(min=1), metavar="N",
              help="Maximum search steps per key. [default: depends on the number of operations]")  # fmt: skip
@json_option
@shard_scope(Scope.NO_CLUSTER)
def check(history: Path, max_steps: int | None, as_json: bool) -> None:
    """Check whether HISTORY, a JSON Lines file, is linearizable.

    If it is not, prints a minimal counterexample. Exit status: 0 linearizable, 1 not linearizable or undecided after
    --max-steps, 2 invalid history file. A run's queues.jsonl is checked for lost, duplicated and reordered jobs.

    \b
    Example:
      fastkv chaos check history.jsonl
      fastkv chaos check history.jsonl --json
    """
    from fastkv.chaos.checks.queue_checker import check_queues, is_queue_history, read_queue_history
    from fastkv.chaos.display.report import check_history
    from fastkv.chaos.history import HistoryError, read_history

    try:
        if history.is_file() and is_queue_history(history):     # a pipe can be read only once
            _exit_with_queue_report(check_queues(read_queue_history(history)), as_json)
        operations = read_history(history)
    except OSError as error:
        fail(f"cannot read {history}: {error.strerror}", "INVALID_HISTORY", Exit.USAGE, as_json=as_json)
    except HistoryError as error:
        fail(f"{history}, {error}", error.code, Exit.USAGE, as_json=as_json, line=error.line)
    report = check_history(operations, max_steps=max_steps)
    if report.completed == 0:
        fail(f"{history} has no completed operation", "INVALID_HISTORY", Exit.USAGE, as_json=as_json)
    if as_json:
        print_json(_as_json(report))
    else:
        for line in report.lines():
            click.echo(line)
    sys.exit(Exit.DONE if report.linearizable else Exit.FAILED)


def _exit_with_queue_report(report: QueueReport, as_json: bool) -> NoReturn:
    if as_json:
        print_json(asdict(report))
    else:
        click.echo("\n".join(report.lines()))
    sys.exit(Exit.FAILED if report.violations else Exit.DONE)


def _as_json(report: Report) -> dict[str, Any]:
    return {
        "verdict": report.verdict.value,
        "operations": report.operations,
        "answered": report.completed,
        "failed": report.failed,
        "open": report.open,
        "keys": report.keys,
        "key": report.key,
        "violation": None if report.anomaly is None else report.anomaly.kind.value,
        "reason": report.reason or None,
        "window": report.window_lines,
    }
