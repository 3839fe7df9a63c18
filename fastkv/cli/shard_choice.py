"""Finds the shard that --endpoints and --shard select, for the commands that cover one shard, and names it."""

import asyncio
from collections.abc import Iterator
from typing import NamedTuple

import click

from fastkv.cli.client_factory import async_client, connect
from fastkv.cli.node_status import canonical_address, connect_timeout, query_endpoints
from fastkv.cli.output import COVERED_SHARD
from fastkv.cli.reachable import find_addresses
from fastkv.cli.scope import Scope, declaration_of
from fastkv.client import AsyncClient, Client
from fastkv.client.addresses import parse_endpoints
from fastkv.errors import FastKVError
from fastkv.model.shard_map import ALL_SLOTS, Shard
from fastkv.wire.shards import Ask, Description

_CHOICE = "fastkv.shard_choice"


class Choice(NamedTuple):
    """A shard, and the addresses at which a command reaches it."""

    name: str
    """Empty if the cluster is not sharded."""
    endpoints: str
    others: tuple[str, ...] = ()
    """The names of the other shards."""
    has_all_slots: bool = True


class _Survey(NamedTuple):
    """What the endpoints have revealed about themselves."""

    answers: dict[str, Description]
    """By cluster name."""
    shards: dict[str, Shard]
    """By name: the clusters that have answered, and the shards that they know."""
    endpoints: dict[str, list[str]]
    """By cluster name, in the order given."""
    unknown: list[str]
    """The endpoints that have not answered, and that no shard lists."""

    def choose(self, name: str, endpoints: list[str]) -> Choice:
        """Return the choice of one of the shards."""
        others = tuple(sorted(self.shards.keys() - {name}))
        return Choice(name, ",".join(endpoints), others, self.shards[name].slots == ALL_SLOTS)


def connect_to_shard(endpoints: str, timeout_s: float) -> Client:
    """Return a client that is bound to the shard of `select_shard`, even behind a load balancer."""
    choice = select_shard(endpoints, timeout_s)
    return connect(choice.endpoints, timeout=timeout_s, cluster=choice.name)


def select_shard(
    endpoints: str, timeout_s: float, *, cluster: str = "", must_answer: bool = True, alternative: str = ""
) -> Choice:
    """Return the one shard that the running command covers, and name it. Later calls return the same shard.

    Raises UsageError, which ends with `alternative`, if there are several candidates and none is named `cluster`. If no
    endpoint answers, raises FastKVError or, without `must_answer`, returns them unchanged, for the command to report.
    """
    meta = click.get_current_context().meta
    if _CHOICE not in meta:
        choices = _find_choices(endpoints, timeout_s, must_answer=must_answer)
        choice, *more = [each for each in choices if each.name == cluster] or choices
        if more:
            subject = "there are" if _is_named_scope() else "--endpoints has nodes of"
            names = ", ".join(each.name for each in choices)
            raise click.UsageError(
                f"{subject} several shards ({names}), but this command covers one: pass --shard NAME{alternative}"
            )
        if _is_named_scope() and not choice.has_all_slots and meta.get("fastkv.shard") is None:
            # A restored shard knows of no other.
            raise click.UsageError(f"shard {choice.name} lacks some slots: pass --shard {choice.name}{alternative}")
        meta[_CHOICE] = choice
        _announce(choice)
    selected: Choice = meta[_CHOICE]
    return selected


def each_shard(endpoints: str, timeout_s: float) -> Iterator[str]:
    """Yield the endpoints of each selected shard, after naming it. Yield them unchanged if none answers."""
    choices = _find_choices(endpoints, timeout_s, must_answer=False)
    for choice in choices:
        _announce(choice, is_one_of_several=len(choices) > 1)
        yield choice.endpoints
    if len(choices) > 1:
        del click.get_current_context().meta[COVERED_SHARD]


def _announce(choice: Choice, *, is_one_of_several: bool = False) -> None:
    """Name the shard that the following output is about. `output.print_json` does so for --json."""
    context = click.get_current_context()
    context.meta[COVERED_SHARD] = choice.name
    if context.params.get("as_json"):
        return
    if is_one_of_several:
        click.secho(f"shard {choice.name}:", bold=True)
    elif choice.others:
        others = ", ".join(choice.others)
        click.echo(f"note: this covers only shard {choice.name}; --shard selects another: {others}", err=True)
    elif choice.name:
        click.echo(f"note: this covers only shard {choice.name}", err=True)


def _find_choices(endpoints: str, timeout_s: float, *, must_answer: bool) -> list[Choice]:
    """Return the shard that --shard names or, without that option, each shard that the command could mean."""
    wanted = click.get_current_context().meta.get("fastkv.shard")
    must_answer = must_answer or wanted is not None
    first: Description | str | None
    try:
        first = asyncio.run(_describe_any(endpoints, timeout_s if must_answer else connect_timeout(timeout_s)))
    except FastKVError:
        if must_answer:
            raise
        first = None
    if first is None or isinstance(first, str):
        if wanted not in (None, first):     # a script may name a cluster that is yet to become a shard
            raise click.UsageError(f"cannot select shard {wanted!r}: the cluster at {endpoints} is not sharded")
        return [Choice("", endpoints)]
    survey = _survey(endpoints, first, timeout_s)
    if wanted is not None:
        return [_choose_by_name(survey, wanted)]
    if _is_named_scope() and first.cluster.slots != ALL_SLOTS:
        names = {*survey.endpoints, *(name for name, shard in survey.shards.items() if shard.slots)}
        return [_choose_by_name(survey, name) for name in sorted(names)]
    return _choose_by_endpoints(survey)


def _is_named_scope() -> bool:
    """Return whether the running command covers a single shard only if --shard names it."""
    declaration = declaration_of(click.get_current_context().command)
    return declaration is not None and Scope.NAMED in declaration.scope


def _choose_by_name(survey: _Survey, name: str) -> Choice:
    if name not in survey.shards:
        raise click.UsageError(f"shard {name!r} not found; the shards are {', '.join(sorted(survey.shards))}")
    if name in survey.answers:      # its endpoints may be the only way to it, as with a mapped port
        return survey.choose(name, survey.endpoints[name])
    shard = survey.shards[name]
    found = asyncio.run(find_addresses(name, {node.raft: node.binary for node in shard.nodes}))
    return survey.choose(name, list(dict.fromkeys(found.values())) or shard.addresses)


def _choose_by_endpoints(survey: _Survey) -> list[Choice]:
    (name, endpoints), *others = survey.endpoints.items()
    first = survey.choose(name, [*endpoints, *survey.unknown])
    declaration = declaration_of(click.get_current_context().command)
    is_change = declaration is not None and declaration.changes
    # A silent endpoint may be an alias of a member that is down. Otherwise it may be the shard that was meant.
    if is_change and not others and first.others and len(survey.unknown) > len(survey.answers[name].offline):
        raise click.UsageError(
            f"no answer from {', '.join(survey.unknown)}, which may belong to another shard than {name}: "
            "pass --shard NAME"
        )
    return [first, *(survey.choose(*other) for other in others)]


def _survey(endpoints: str, first: Description, timeout_s: float) -> _Survey:
    """Find the cluster of each endpoint. Ask those that `first` does not list, which may be aliases."""
    addresses = [str(address) for address in parse_endpoints(endpoints)]
    shards = {shard.name: shard for shard in (*first.shards, first.cluster)}
    owners = {canonical_address(address): shard.name for shard in shards.values() for address in shard.addresses}
    if len(addresses) == 1:
        owners[canonical_address(addresses[0])] = first.cluster.name
    answers = {first.cluster.name: first}
    if unlisted := [address for address in addresses if canonical_address(address) not in owners]:
        for address, found in query_endpoints(",".join(unlisted), timeout_s, _describe).items():
            if isinstance(found, Description):
                owners[canonical_address(address)] = found.cluster.name
                answers[found.cluster.name] = found
                shards[found.cluster.name] = found.cluster
    survey = _Survey(answers, shards, endpoints={}, unknown=[])
    for address in addresses:
        if (owner := owners.get(canonical_address(address))) is None:
            survey.unknown.append(address)
        else:
            survey.endpoints.setdefault(owner, []).append(address)
    if first.cluster.name not in survey.endpoints:      # its node has answered once, but not again
        survey.endpoints[first.cluster.name] = first.cluster.addresses
    return survey


async def _describe_any(endpoints: str, timeout_s: float) -> Description | str:
    """Describe the cluster of whichever endpoint answers, or return its name if it is not sharded."""
    async with async_client(endpoints, timeout=timeout_s, follow_leader=False, db=0) as kv:
        status = await kv.status()
        return await _describe(kv) if status.get("shards") else str(status["cluster"])


async def _describe(kv: AsyncClient) -> Description:
    return await kv._router.seed.describe(None, Ask.DESCRIPTION)        # this needs no leader
