"""`fastkv import` with --follow, --cutover or --detach."""

import signal
from contextlib import closing
from typing import NamedTuple

import click

from fastkv.cli.import_export.connections import resp_client
from fastkv.cli.import_export.follow_progress import PrintedProgress
from fastkv.cli.import_export.source_database import choose_for_url
from fastkv.cli.import_export.users_command import describe_users_left
from fastkv.cli.output import print_json
from fastkv.import_export.database_choice import DatabaseChoice
from fastkv.import_export.follow import cutover as ending
from fastkv.import_export.follow.errors import Disconnected, FollowError
from fastkv.import_export.follow.fence import Fence
from fastkv.import_export.follow.handover import follow_until_finished, returning_on_failure
from fastkv.import_export.follow.importer import Importer
from fastkv.import_export.follow.primary import Primary
from fastkv.import_export.follow.target import Target
from fastkv.import_export.redis.redis_source import RedisSource


class _Result(NamedTuple):
    message: str
    paused_s: float | None = None


def follow_redis(
    url: str,
    choice: DatabaseChoice,
    endpoints: str,
    timeout_s: float,
    *,
    cutover: bool,
    detach: bool,
    primary_only: bool,
    partial: bool,
    replace: bool,
    as_json: bool,
) -> None:
    """Follow a Redis until a signal arrives, or until the cutover is complete."""
    source = RedisSource(url, timeout_s)
    choice, primary = _select_databases(source.url_db, choice), Primary(source, is_partial=partial)
    if partial and not detach and choice.source is not None:
        raise click.UsageError("a shard is followed with all its databases: select none, also in the URL")
    progress = PrintedProgress(primary, as_json=as_json)
    previous_handler = signal.signal(signal.SIGTERM, signal.default_int_handler)    # a cutover must end its pause
    try:
        with resp_client(endpoints, timeout_s) as client:
            if client.shards:
                raise FollowError("--follow needs an unsharded cluster: run `fastkv shard init` after the cutover")
            if not (cutover or detach) and (warning := describe_users_left(source)):
                progress.warn(warning)
            target = Target(client, choice, "ending" if cutover or detach else "following", progress.warn)
            target.may_replace = replace
            with closing(Importer(primary, target, choice, progress)) as importer:
                if detach:
                    result = _detach(target, progress, partial=partial)
                elif cutover:
                    fence = Fence(primary, progress.warn, primary_only=primary_only)
                    result = _cut_over(primary, fence, target, importer, progress)
                else:
                    result = _follow(primary, target, importer, progress)
    except Disconnected as error:
        raise FollowError(str(error)) from None
    except KeyboardInterrupt:
        click.echo("stopped; run the command again to resume", err=True)
        raise
    finally:
        signal.signal(signal.SIGTERM, previous_handler)
    if as_json:
        print_json({"phase": "finished", "paused_s": result.paused_s and round(result.paused_s, 3)})
    else:
        click.echo(result.message)


def _select_databases(url_db: int | None, choice: DatabaseChoice) -> DatabaseChoice:
    if url_db is not None:
        return choose_for_url(choice, url_db)
    if choice.source is None and choice.target is not None:
        raise click.UsageError("following into one database (--db or FASTKV_DB) requires --source-db")
    return choice


def _check_both_ends(primary: Primary, target: Target, fence: Fence | None = None) -> None:
    """Raise FollowError for what can be known in advance, so that a running importer is not replaced in vain."""
    has_state = target.load_state()
    if target.state.phase == "finished":
        return
    primary.require_only_shard()
    with primary.replication_socket():
        if not has_state:
            target.require_empty()
    target.warn_of_eviction()
    history = primary.history()
    if fence is not None:
        target.require_copy_of(primary.name, history.ids)
    if not target.may_replace:
        target.require_contained_in(primary.name, history)
    if fence is not None:
        fence.survey(target.state.sentinels)


def _take_over(target: Target) -> bool:
    """Replace any running process. Return False if following has finished."""
    while target.load_state() and target.state.phase != "finished" and not target.take_over():
        continue
    return target.state.phase != "finished"


def _begin(primary: Primary, target: Target) -> None:
    """Note which Redis is followed, for the next batch to store. --replace covers only the history that it has now."""
    history = primary.history()
    if not target.may_replace:
        target.require_contained_in(primary.name, history)
    elif not target.is_contained_in(history):
        target.state = target.state.invalidated()._replace(replication_id="", offset=0)
    target.state = target.state._replace(server=primary.name, run_id=history.run_id)
    target.waits_for_cluster = True


def _follow(primary: Primary, target: Target, importer: Importer, progress: PrintedProgress) -> _Result:
    _check_both_ends(primary, target)
    if not _take_over(target):
        raise FollowError(
            "following has ended, and fastkv may have newer data than Redis. To follow again, delete all keys "
            f"in fastkv, including {target.state_key_name}"
        )
    _begin(primary, target)
    run_id = target.state.run_id
    with progress:
        follow_until_finished(importer, target, progress)
    if not target.has_applied:      # so the cutover could not tell which Redis was being followed
        target.require_copy_of(primary.name, {run_id})
    return _Result("following has ended: --cutover or --detach is complete")


def _cut_over(primary: Primary, fence: Fence, target: Target, importer: Importer, progress: PrintedProgress) -> _Result:
    _check_both_ends(primary, target, fence)
    cutover = ending.Cutover(primary, fence, target, importer, progress)
    if not _take_over(target):
        cutover.confirm(primary.source.timeout_s)
        return _Result("the cutover was already complete, and Redis has not changed since")
    with progress, returning_on_failure(target, progress):
        _begin(primary, target)
        paused_s = cutover.run(primary.source.timeout_s)
    step = "after the last shard's, run `fastkv shard init`" if target.state.slots else "point the clients at fastkv"
    message = f"cutover complete, {paused_s:.2f} s after pausing Redis' writers: {step}"
    return _Result(message, paused_s)


def _detach(target: Target, progress: PrintedProgress, *, partial: bool) -> _Result:
    if not target.load_state():
        raise FollowError(f"nothing to detach: the key {target.state_key_name} was not found")
    ending.require_complete(target, partial=partial)     # before it interrupts an importer that is loading
    if _take_over(target):
        with returning_on_failure(target, progress):
            ending.detach(target, progress.warn, partial=partial)
    return _Result(f"detached at offset {target.state.offset}: later changes in Redis are not in fastkv")
