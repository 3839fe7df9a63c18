"""`fastkv import` with --follow, --cutover or --detach."""

from __future__ import annotations

import signal
from contextlib import closing

import click

from fastkv.cli.import_export.database_choice import DatabaseChoice
from fastkv.cli.import_export.follow import cutover as ending
from fastkv.cli.import_export.follow.errors import Disconnected, FollowError
from fastkv.cli.import_export.follow.follower import Follower
from fastkv.cli.import_export.follow.primary import Primary
from fastkv.cli.import_export.follow.progress import Progress
from fastkv.cli.import_export.follow.target import Target
from fastkv.cli.import_export.redis_source import RedisSource
from fastkv.cli.import_export.resp_client import RespClient
from fastkv.cli.output import print_json


def follow_redis(
    url: str, choice: DatabaseChoice, endpoints: str, timeout_s: float, *, cutover: bool, detach: bool, as_json: bool
) -> None:
    """Follow a Redis until a signal arrives, or until the cutover is complete."""
    source = RedisSource(url, timeout_s)
    choice, primary = _select_databases(source.url_db, choice), Primary(source)
    progress = Progress(primary, as_json=as_json)
    previous_handler = signal.signal(signal.SIGTERM, signal.default_int_handler)    # a cutover must end its pause
    try:
        with RespClient(endpoints, timeout_s) as client:
            target = Target(client, choice, progress.warn)
            _take_over(target, None if detach else source)
            if detach:
                _detach(target, as_json=as_json)
            elif cutover:
                _cut_over(primary, target, choice, progress, timeout_s, as_json=as_json)
            elif target.state.phase == "finished":
                raise FollowError(
                    "following has ended, and fastkv may have newer data than Redis. To follow again, delete all keys "
                    f"in fastkv, including {target.state_key_name}"
                )
            else:
                target.waits_for_cluster = True
                with progress, closing(Follower(primary, target, choice, progress)) as follower:
                    follower.run_until(lambda: False)
    except Disconnected as error:
        raise FollowError(str(error)) from None
    except KeyboardInterrupt:
        click.echo("stopped; run the command again to resume", err=True)
        raise
    finally:
        signal.signal(signal.SIGTERM, previous_handler)


def _select_databases(url_db: int | None, choice: DatabaseChoice) -> DatabaseChoice:
    if url_db is not None:
        return choice.for_url(url_db)
    if choice.source is None and choice.target is not None:
        raise click.UsageError("following into one database (--db or FASTKV_DB) requires --source-db")
    return choice


def _take_over(target: Target, source: RedisSource | None) -> None:
    """Check both ends, and only then replace a running follower. Without a source, a state must exist."""
    has_state = target.load_state()
    if target.state.phase == "finished":
        return
    if source is None:
        if not has_state:
            raise FollowError(f"nothing to detach: the key {target.state_key_name} was not found")
    elif source.is_shard():
        raise FollowError(
            f"{source.name} is one shard of a Redis Cluster, which cannot be followed: stop the writers, and import "
            "from every primary with --allow-partial"
        )
    else:
        with Primary(source).replication_socket():
            if not has_state:
                target.require_empty()
    if has_state:
        target.take_over()


def _cut_over(
    primary: Primary, target: Target, choice: DatabaseChoice, progress: Progress, timeout_s: float, *, as_json: bool
) -> None:
    with closing(Follower(primary, target, choice, progress)) as follower:
        cutover = ending.Cutover(primary, target, follower, progress)
        if target.state.phase == "finished":
            cutover.confirm(timeout_s)
            _print_result("the cutover was already complete, and Redis has not changed since", None, as_json=as_json)
            return
        target.waits_for_cluster = True
        with progress:
            paused_s = cutover.run(timeout_s)
    message = f"cutover complete, {paused_s:.2f} s after pausing Redis' writers: point the clients at fastkv"
    _print_result(message, paused_s, as_json=as_json)


def _detach(target: Target, *, as_json: bool) -> None:
    if target.state.phase != "finished":
        ending.detach(target)
    message = f"detached at offset {target.state.offset}: later changes in Redis are not in fastkv"
    _print_result(message, None, as_json=as_json)


def _print_result(message: str, paused_s: float | None, *, as_json: bool) -> None:
    if as_json:
        print_json({"phase": "finished", "paused_s": paused_s and round(paused_s, 3)})
    else:
        click.echo(message)
