"""Golden scripts: scenarios for the consensus core as text, with their expected output.

A line that begins with `>` is a command, and the lines below it are its output. `python -m tests.raft.script`
regenerates the output of every script; review it before committing.

| command | |
|---|---|
| `cluster a b c [parameter=value …]` | begin, with parameters of `RaftParameters` (`no` and `yes` for flags) |
| `log a 1 1 4 [term=n] [commit=n]` | member a starts with entries of these terms on its disk |
| `restart a` | restart from the disk, losing in-flight writes; an election timeout has then passed |
| `crash a n` | restart; the first n in-flight records survive |
| `campaign a`, `tick a n`, `propose a key …`, `read a context`, `unreachable a b` | inputs of `Raft` |
| `join d` | start a new node without a membership |
| `add a d [vote] [replaces=b]`, `promote a d`, `remove a d` | request a membership change from a |
| `transfer a [b]`, `step_down a` | transfer or give up leadership |
| `cut a n` | a checkpoints its applied state and compacts its log up to n |
| `restore a b` | a installs a snapshot of b's state |
| `sync a [n]` | complete the first n writes of a, by default all |
| `deliver [from=a] [to=b] [kind=Append]` | deliver the messages on the wire; replies stay there |
| `drop …`, `duplicate …` | drop messages, or queue a copy after the others |
| `keep …`, `replay` | hold messages back, and put them on the wire again |
| `calm [without=c]` | deliver and sync until nothing is pending; prints only the final state |
| `state` | print every member's role, term, vote, commit index and log |
"""

import sys
from collections.abc import Callable
from pathlib import Path

from fastkv.model.raft_log_types import HardState, Segment
from fastkv.raft import (
    AddMember,
    ChangeRefused,
    Member,
    Membership,
    Message,
    NotLeader,
    Overloaded,
    Promote,
    Raft,
    Ready,
    Remove,
    Transferring,
)
from fastkv.raft.membership import Change
from fastkv.raft.messages import KIND_NAMES
from fastkv.raft.types import ROLE_NAMES
from tests.raft.harness import Cluster, Disk, batch, log_of

SCRIPTS = Path(__file__).parent / "scripts"


def show(segments: list[Segment]) -> str:
    return " ".join(f"{s.first_index}..{s.last_index}@{s.term}" for s in segments)


def show_members(membership: Membership) -> str:
    """Format the voters, outgoing voters and learners."""
    parts = [f"voters {' '.join(membership.voters)}"]
    if membership.outgoing:
        parts.append(f"outgoing {' '.join(membership.outgoing)}")
    if membership.learners:
        parts.append(f"learners {' '.join(membership.learners)}")
    return ", ".join(parts)


def events_of(name: str, ready: Ready) -> list[str]:
    """Format a Ready, with one line per action."""
    lines = []
    if ready.leadership is not None:
        role, leader, term = ready.leadership
        follows = f", follows {leader}" if leader not in ("", name) else ""
        lines.append(f"{name} is {ROLE_NAMES[role]} in term {term}{follows}")
    if ready.membership is not None:
        lines.append(f"{name} has {show_members(ready.membership)}")
    if ready.snapshot_wanted:
        lines.append(f"{name} needs a snapshot of {ready.snapshot_wanted} or later")
    if ready.hard_state is not None:
        vote = ready.hard_state.vote or "nobody"
        lines.append(f"{name} writes term {ready.hard_state.term}, vote {vote}")
    if ready.segments:
        lines.append(f"{name} writes entries {show(ready.segments)}")
    lines += [f"{name} sends {message!r}" for message in ready.send_now]
    lines += [f"{name} sends once durable {message!r}" for message in ready.send_after_persist]
    if ready.committed:
        lines.append(f"{name} applies {show(ready.committed)}")
    lines += [f"{name} may read {state.context} at {state.index}" for state in ready.reads]
    lines += [f"{name} cannot read {context}" for context in ready.reads_failed]
    return lines


class Script:
    """Runs commands and reports their effects."""

    def __init__(self) -> None:
        self.cluster = Cluster("a")
        self.kept: list[Message] = []

    def run(self, line: str) -> list[str]:
        """Run one command and return its events in order."""
        verb, *words = line.split()
        command: Callable[..., list[str] | None] = getattr(self, f"do_{verb}")
        said = command(*words) or []
        events = []
        for name in self.cluster.names:
            for ready in self.cluster.readies[name]:
                events += events_of(name, ready)
            self.cluster.readies[name] = []
        return [*said, *(events if verb != "calm" else [])] or ["nothing"]

    def chosen(self, filters: tuple[str, ...]) -> Callable[[Message], bool]:
        wanted = dict(word.split("=", 1) for word in filters)
        return lambda m: (
            wanted.get("from", m.frm) == m.frm
            and wanted.get("to", m.to) == m.to
            and wanted.get("kind", KIND_NAMES[m.kind]) == KIND_NAMES[m.kind]
        )

    def do_cluster(self, *words: str) -> list[str]:
        names = [word for word in words if "=" not in word]
        parameters: dict[str, int | bool] = {}
        for word in words:
            if "=" in word:
                name, value = word.split("=")
                parameters[name] = value == "yes" if value in ("yes", "no") else int(value)
        self.cluster = Cluster(*names, **parameters)
        return ["ok"]

    def do_log(self, name: str, *words: str) -> list[str]:
        terms = [int(word) for word in words if "=" not in word]
        named = {word.split("=")[0]: int(word.split("=")[1]) for word in words if "=" in word}
        term = named.get("term", max(terms, default=0))
        disk = Disk(HardState(term, "", named.get("commit", 0)), log_of(*terms))
        disk.membership = self.cluster.disks[name].membership
        self.cluster.disks[name] = disk
        self.cluster.start(name)
        self.wait_out(name)
        return ["ok"]

    def do_restart(self, name: str) -> None:
        self.cluster.start(name)
        self.wait_out(name)
        self.cluster.process_ready(name)

    def wait_out(self, name: str) -> None:
        """Pretend that an election timeout has passed without a leader, so that the member can vote."""
        raft = self.cluster.rafts[name]
        raft.since_leader = raft.parameters.election_ticks

    def do_crash(self, name: str, survivors: str) -> None:
        self.cluster.disks[name].crash(int(survivors))
        self.do_restart(name)

    def do_campaign(self, name: str) -> None:
        self.cluster.rafts[name].campaign()
        self.cluster.process_ready(name)

    def do_tick(self, name: str, count: str) -> None:
        self.cluster.ticks(name, int(count))

    def do_propose(self, name: str, *keys: str) -> list[str]:
        try:
            first, term = self.cluster.rafts[name].propose(batch(*keys))
        except NotLeader:
            return ["refused: not the leader"]
        except Overloaded as error:
            return [f"refused: {error}"]
        except Transferring as error:
            return [f"refused: leadership is going to {error}"]
        self.cluster.process_ready(name)
        return [f"{name} appends {first}..{first + len(keys) - 1}@{term}"]

    def do_read(self, name: str, context: str) -> None:
        self.cluster.rafts[name].read(int(context))
        self.cluster.process_ready(name)

    def do_join(self, name: str) -> None:
        self.cluster.join(name)

    def do_add(self, name: str, new: str, *words: str) -> list[str]:
        replaces = "".join(word.partition("=")[2] for word in words if word.startswith("replaces="))
        return self.change(name, AddMember(Member(new, promote="vote" in words, replaces=replaces)))

    def do_promote(self, name: str, learner: str) -> list[str]:
        return self.change(name, Promote(learner))

    def do_remove(self, name: str, member: str) -> list[str]:
        return self.change(name, Remove(member))

    def change(self, name: str, change: Change) -> list[str]:
        return self.asked(name, lambda raft: raft.change(change))

    def do_transfer(self, name: str, to: str = "") -> list[str]:
        return self.asked(name, lambda raft: raft.transfer(to))

    def asked(self, name: str, ask: Callable[[Raft], object]) -> list[str]:
        try:
            ask(self.cluster.rafts[name])
        except NotLeader:
            return ["refused: not the leader"]
        except ChangeRefused as error:
            return [f"refused: {error}"]
        self.cluster.process_ready(name)
        return []

    def do_step_down(self, name: str) -> None:
        self.cluster.rafts[name].step_down()
        self.cluster.process_ready(name)

    def do_cut(self, name: str, index: str) -> None:
        raft, disk = self.cluster.rafts[name], self.cluster.disks[name]
        disk.cut(int(index), raft.log.term(int(index)) or 0)
        raft.log.compact(disk.base_index, disk.base_term)

    def do_restore(self, name: str, source: str) -> list[str]:
        return [f"{name} restores entry {self.cluster.restore(name, source)}"]

    def do_unreachable(self, name: str, peer: str) -> None:
        self.cluster.rafts[name].unreachable(peer)
        self.cluster.process_ready(name)

    def do_sync(self, name: str, writes: str = "") -> None:
        self.cluster.sync(name, int(writes) if writes else None)

    def do_deliver(self, *filters: str) -> None:
        self.cluster.deliver(self.chosen(filters))

    def do_drop(self, *filters: str) -> list[str]:
        chosen = self.chosen(filters)
        lost = [message for message in self.cluster.wire if chosen(message)]
        self.cluster.wire = [message for message in self.cluster.wire if not chosen(message)]
        return [f"lost: {message!r}" for message in lost]

    def do_duplicate(self, *filters: str) -> list[str]:
        copies = [message for message in self.cluster.wire if self.chosen(filters)(message)]
        self.cluster.wire += copies
        return [f"twice: {message!r}" for message in copies]

    def do_keep(self, *filters: str) -> list[str]:
        chosen = self.chosen(filters)
        self.kept += [message for message in self.cluster.wire if chosen(message)]
        self.cluster.wire = [message for message in self.cluster.wire if not chosen(message)]
        return [f"kept: {message!r}" for message in self.kept]

    def do_replay(self) -> list[str]:
        self.cluster.wire += self.kept
        self.kept = []
        return ["ok"]

    def do_calm(self, *words: str) -> list[str]:
        without = [word.split("=")[1] for word in words]
        self.cluster.stabilize(without=without)
        return self.do_state()

    def do_state(self) -> list[str]:
        lines = []
        for name in self.cluster.names:
            raft = self.cluster.rafts[name]
            terms = " ".join(str(raft.log.term(i)) for i in range(raft.log.base_index + 1, raft.log.last_index + 1))
            lines.append(
                f"{name}: {ROLE_NAMES[raft.role]} in term {raft.term}, vote {raft.vote or 'nobody'}, "
                f"commit {raft.commit_index}, log [{terms}]"
            )
        return lines


def replay(text: str) -> str:
    """Return the script with regenerated output. Comments and blank lines are kept."""
    script = Script()
    lines: list[str] = []
    for line in text.splitlines():
        if line.startswith("> "):
            lines.append(line)
            lines += [f"  {event}" for event in script.run(line[2:].partition("#")[0])]
        elif not line.startswith("  "):
            lines.append(line)
    return "\n".join(lines) + "\n"


def main() -> None:
    """Regenerate the output of every script."""
    for path in sorted(SCRIPTS.glob("*.txt")):
        before = path.read_text()
        after = replay(before)
        if after != before:
            path.write_text(after)
            print(f"changed: {path.name}", file=sys.stderr)


if __name__ == "__main__":
    main()
