"""Reads one side of a `Pair` as its clients and tools do, and splits the output into small facts that can be compared.

IDs and ports become the names of their nodes. Times and counters become N. Lists without a defined order are sorted.
"""

import os
import re
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import closing
from io import BytesIO
from typing import Any, NamedTuple
from urllib.request import urlopen

from fastkv.chaos.local.polling import PATIENCE_S
from fastkv.chaos.local.ports import HOST
from fastkv.model.shard_map import slot_of
from tests.api.redis.client import Client
from tests.shards.comparison.pair import Member
from tests.shards.deployment import HIGH, LOW, MIDDLE

Facts = Iterator[tuple[str, str]]

ABOUT_THE_CLUSTER = [
    "CLUSTER INFO", "CLUSTER NODES", "CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER LINKS", "CLUSTER MYID",
    "CLUSTER MYSHARDID", "CLUSTER SAVECONFIG", "CLUSTER HELP", "CLUSTER", "CLUSTER ODD", "CLUSTER SLOTS 1",
    "CLUSTER REPLICAS unknown", "INFO cluster", "INFO replication", "HELLO", "ROLE", "READONLY", "READWRITE", "ASKING",
    "CONFIG GET cluster-*", "CONFIG GET databases", "CONFIG GET replica-read-only", "SELECT 0", "SELECT 1",
    "SWAPDB 0 0", "DBSIZE", "KEYS {?}x", f"MGET {LOW} {HIGH}", f"MGET {HIGH} {LOW}", f"MGET {LOW} {MIDDLE}",
    f"MGET {HIGH} {{d}}", f"MSET {LOW} value {HIGH} value",
]  # fmt: skip
ABOUT_A_NODE = ["CLUSTER REPLICAS <NODE>", "CLUSTER SLAVES <NODE>", "CLUSTER COUNT-FAILURE-REPORTS <NODE>"]
ABOUT_A_KEY = [
    "CLUSTER KEYSLOT KEY_", "CLUSTER COUNTKEYSINSLOT SLOT_", "CLUSTER GETKEYSINSLOT SLOT_ 10", "GET KEY_", "GET KEY_x",
    "MGET KEY_ KEY_x", "SET KEY_ value", "WATCH KEY_", "EVAL return(1) 1 KEY_", "SPUBLISH KEY_ message", "MOVE KEY_x 1",
    "READONLY; GET KEY_", "READONLY; SET KEY_ value", "READONLY; READWRITE; GET KEY_", "ASKING; GET KEY_",
]  # fmt: skip
CHANGES = [
    "CLUSTER ADDSLOTS x", "CLUSTER ADDSLOTSRANGE x x", "CLUSTER DELSLOTS x", "CLUSTER DELSLOTSRANGE x x",
    "CLUSTER FLUSHSLOTS x", "CLUSTER SETSLOT x STABLE", "CLUSTER BUMPEPOCH x", "CLUSTER SET-CONFIG-EPOCH x",
    "CLUSTER FAILOVER x", "CLUSTER FORGET x", "CLUSTER RESET x", "CLUSTER MEET x x", "CLUSTER REPLICATE x",
]  # fmt: skip
"""Each has an invalid argument, so that Redis stays as it is."""
TOOLS = ["check SEED", "info SEED", "call SEED dbsize"]
SLOW_TOOLS = ["check SEED --cluster-search-multiple-owners", "backup SEED ."]

ID_OR_PORT = re.compile(rf'[0-9a-f]{{40}}|(?:(?<={HOST}[:-])|(?<=@)|(?<=port[:=])|(?<=port="))\d+')
"""A port is recognized by what precedes it, because a slot may have the same number."""
COUNTER = re.compile(r"offset|epoch|messages|_seconds|time$|send-buffer|backlog|^id$")
"""Matches the names of the fields whose numbers are times or counters."""
SERIES = re.compile(r"redis_(up|cluster_\w+|master_\w+|slave_\w+|connected_slave\w+|\w*repl(?:ication)?_\w+)")


class Value(NamedTuple):
    """A reply, with the character that gives its type."""

    kind: str
    content: Any

    def __str__(self) -> str:
        if isinstance(self.content, str):
            return self.kind + self.content
        return f"{self.kind}[{' '.join(map(str, self.content))}]"

    def fields(self) -> dict[str, Value]:
        return {name.content: value for name, value in zip(self.content[::2], self.content[1::2], strict=True)}


def _decode(stream: BytesIO) -> Value:
    line = stream.readline().decode().removesuffix("\r\n")
    kind, rest = line[0], line[1:]
    if kind in "$=" and rest != "-1":
        return Value(kind, stream.read(int(rest) + 2).decode().removesuffix("\r\n"))
    if kind in "*~%" and rest != "-1":
        return Value(kind, [_decode(stream) for _ in range(int(rest) * (2 if kind == "%" else 1))])
    return Value(kind, rest)


def _without_counter(name: str, text: object) -> str:
    return re.sub(r"^(:?)-?[\d.e+]+$", r"\1N", str(text)) if COUNTER.search(name) else str(text)


def _node_line(line: str) -> Facts:
    node, address, flags, primary, ping, pong, epoch, link, *slots = line.split(" ")
    assert (ping + pong + epoch).isdecimal(), line
    yield node, f"{address} {flags} {primary} {link} {' '.join(slots)}".strip()


def _lines(reply: Value) -> list[str]:
    return reply.content.removeprefix("txt:" if reply.kind == "=" else "").splitlines()


def _split_nodes(reply: Value) -> Facts:
    for line in _lines(reply):
        yield from _node_line(line)


def _split_replicas(reply: Value) -> Facts:
    for line in reply.content:
        yield from _node_line(str(line))


def _split_info(reply: Value) -> Facts:
    replicas = []
    for line in _lines(reply):
        name, _, text = line.partition(":")
        if re.fullmatch(r"slave\d+", name):
            replicas.append(re.sub(r"(offset|lag)=\d+", r"\1=N", text))
        else:
            yield name, _without_counter(name, text)
    yield "replicas", " ".join(sorted(replicas))


def _split_fields(reply: Value) -> Facts:
    for name, value in reply.fields().items():
        yield name, _without_counter(name, value)


def _split_slots(reply: Value) -> Facts:
    for at, (first, last, primary, *replicas) in enumerate(each.content for each in reply.content):
        yield f"range {at}", f"{first} {last} {primary}"
        for replica in replicas:
            yield f"range {at} {replica.content[2].content}", str(replica)


def _split_shards(reply: Value) -> Facts:
    for shard in reply.content:
        nodes = shard.fields()["nodes"].content
        name = nodes[0].fields()["id"].content[1]
        yield name, f"{shard.kind} {list(shard.fields())} {shard.fields()['slots']}"
        for node in nodes:
            fields = [f"{field}{text}" for field, text in _split_fields(node)]
            yield node.fields()["id"].content, " ".join([node.kind, *fields])
            if {"role$replica", "health$online"} <= set(fields):     # Redis lists none of these with the offset 0
                has_offset = node.fields()["replication-offset"].content != "0"
                yield f"{node.fields()['id'].content} offset", "N" if has_offset else "0"


def _split_links(reply: Value) -> Facts:
    for link in reply.content:
        fields = dict(_split_fields(link))
        yield f"{fields.pop('direction')} {fields.pop('node')}", f"{link.kind} {fields}"


def _split_role(reply: Value) -> Facts:
    role, *rest = reply.content
    if role.content == "master":
        replicas = sorted(re.sub(r"\$\d+\]", "$N]", str(replica)) for replica in rest[1].content)
        yield "role", f"{role} {rest[0].kind}N {replicas}"
    else:
        yield "role", f"{role} {' '.join(map(str, rest[:-1]))} {rest[-1].kind}N"


def _split_help(reply: Value) -> Facts:
    for line in reply.content:
        if usage := re.match(r"(?!HELP$)([A-Z-]{4,})( [<\[(a-z]|$)", line.content):     # the wording is fastkv's own
            yield usage[1], line.kind


SPLITTERS = {
    "CLUSTER NODES": _split_nodes,
    "CLUSTER REPLICAS": _split_replicas,
    "CLUSTER SLAVES": _split_replicas,
    "CLUSTER INFO": _split_info,
    "INFO cluster": _split_info,
    "INFO replication": _split_info,
    "HELLO": _split_fields,
    "CONFIG GET": _split_fields,
    "CLUSTER SLOTS": _split_slots,
    "CLUSTER SHARDS": _split_shards,
    "CLUSTER LINKS": _split_links,
    "CLUSTER HELP": _split_help,
    "ROLE": _split_role,
    "CLUSTER COUNT-FAILURE-REPORTS": lambda reply: [("count", _without_counter("messages", reply))],
}


def list_requests(names: list[str]) -> list[str]:
    """Return the requests for a cluster with these nodes. Each has one command, or several with `;` between them."""
    requests = [*ABOUT_THE_CLUSTER, *CHANGES]
    requests += [request.replace("NODE", name) for request in ABOUT_A_NODE for name in names]
    for key in LOW, MIDDLE, HIGH:
        requests += [each.replace("KEY_", key).replace("SLOT_", str(slot_of(key.encode()))) for each in ABOUT_A_KEY]
    return requests


class Reader:
    """Reads one side. The name of each fact begins with the node that was asked."""

    def __init__(self, members: Mapping[str, Member], nodes: list[str]) -> None:
        self._members = members
        self.nodes = nodes
        self._names = {members[name]("CLUSTER MYSHARDID").decode(): f"<{name[0]}>" for name in nodes}
        for name, member in members.items():
            self._names |= {member.id: f"<{name}>", str(member.port): name, str(member.bus_port): f"{name}-bus"}

    def _rename(self, text: str) -> str:
        return ID_OR_PORT.sub(lambda found: self._names.get(found[0], found[0]), text)

    def _rename_all(self, reply: Value, previous: object = None) -> Value:
        if isinstance(reply.content, list):
            preceding = [None, *(each.content for each in reply.content)]
            return Value(reply.kind, list(map(self._rename_all, reply.content, preceding, strict=False)))
        if previous in (HOST, "port"):
            return Value(reply.kind, self._names.get(reply.content, reply.content))
        return Value(reply.kind, self._rename(reply.content))

    def _request(self, node: str, protocol: int, request: str) -> Value:
        """Send a request on a new connection, and return its last reply."""
        with closing(Client(self._members[node].port)) as client:
            client("HELLO", protocol)
            for command in re.sub(r"<(\w+)>", lambda found: self._members[found[1]].id, request).split("; "):
                reply = client.raw(command)
        return self._rename_all(_decode(BytesIO(reply)))

    def replies(self, protocol: int) -> Facts:
        for node in self.nodes:
            for request in list_requests(sorted(self._members)):
                reply = self._request(node, protocol, request)
                split = SPLITTERS.get(" ".join(request.split()[:2]))
                if split is None or reply.kind == "-":
                    yield f"{node} {request}", str(reply)
                else:
                    yield f"{node} {request}", reply.kind
                    yield from ((f"{node} {request} / {part}", text) for part, text in split(reply))

    def tools(self, tools: list[str], seeds: list[str]) -> Facts:
        """Run `redis-cli --cluster`. Each line of its output is a fact, together with its indented lines."""
        for node in seeds:
            for tool in tools:
                words = tool.replace("SEED", f"{HOST}:{self._members[node].port}").split()
                with tempfile.TemporaryDirectory() as directory:
                    done = subprocess.run(
                        ["redis-cli", "--cluster", *words], cwd=directory, stdout=subprocess.PIPE,
                        stderr=subprocess.STDOUT, text=True, env=os.environ | {"TERM": "dumb"}, timeout=240,
                    )  # fmt: skip
                name = f"{node} redis-cli {tool.replace(' SEED', '')}"
                yield name, f"exit status {done.returncode}"
                output = re.sub(r"\([0-9a-f]{8}\.\.\.\)", "(ID)", self._rename(done.stdout))
                output = re.sub(r"(?m)^(SYNC sent|Transfer finished with success).*", r"\1", output)    # and the size
                for line in re.sub(r"\n +", " ", output).splitlines():
                    yield f"{name} / {line}", "printed"

    def series(self, exporter_port: int) -> Facts:
        """Scrape redis_exporter's series about the cluster and replication."""
        for node in self.nodes:
            url = f"http://{HOST}:{exporter_port}/scrape?target={HOST}:{self._members[node].port}"
            with urlopen(url, timeout=PATIENCE_S) as response:
                samples = re.findall(r"(?m)^(\w+)({.*})? (\S+)$", response.read().decode())
            for name, labels, value in samples:
                if SERIES.fullmatch(name):
                    yield f"{node} exporter / {name}{self._rename(labels)}", _without_counter(name, value)
