"""The rules that hold after every command, whatever the operator did wrong. None predicts whether a command fails."""

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Any

from tests.framework.clients import ANONYMOUS, Login
from tests.framework.cluster import Node, eventually
from tests.shards.operator.faults import Checker, Fault
from tests.shards.operator.machines import Machines, Result
from tests.shards.operator.model import KEYS, SLOTS, Account, Model, keys_in, slots_in
from tests.shards.operator.probes import NoAnswerError, Probe, probing

SETTLED = ("serving", "sweeping")
"""The states of a shard without an open split."""


class Checks(Checker):
    def __init__(self, machines: Machines, model: Model, patience_s: float) -> None:
        super().__init__(patience_s)
        self._machines = machines
        self._model = model
        self._numbers = count()

    def _nodes(self) -> Iterator[tuple[str, Node]]:
        for name, cluster in self._machines.clusters.items():
            if name not in self._model.lost | self._model.copies:
                yield from ((name, node) for node in cluster if node.listens())

    def ask[T](self, name: str, question: Callable[[Probe], T]) -> list[T]:
        """Return the answer of each of a cluster's nodes, and wait through an election. The nodes must be running."""

        def ask_node(node: Node) -> list[T]:
            self.require(node.listens(), Fault.FALSE_REPORT, f"{node.node_id} of {name} is not running")
            with probing(name, node) as probe:
                return [question(probe)]

        nodes = self._machines.clusters[name]
        return [eventually(lambda node=node: ask_node(node), ignoring=NoAnswerError)[0] for node in nodes]

    # -- invariants ----------------------------------------------------------------------------------------------------

    def check_invariants(self) -> None:
        """Read and then overwrite every key wherever it is served, and log in as every user."""
        served = []
        for name, node in self._nodes():
            with suppress(NoAnswerError), probing(name, node) as probe:
                served.append((name, node, probe.values()))
        self._check_owners(served)
        self._model.served = {key for _, _, values in served for key in values}
        for name, _, values in served:
            self._check_values(name, values)
        for name, node, values in served:
            with suppress(NoAnswerError), probing(name, node) as probe:
                if values:
                    self._check_logins(name, probe, min(values))
                if probe.state() != "unsharded":
                    self._overwrite(name, probe)

    def _check_owners(self, served: list[tuple[str, Node, dict[str, Any]]]) -> None:
        """Report a key that one cluster serves both before and after another does."""
        owners: dict[str, tuple[str, Node]] = {}
        for name, node, values in served:
            for key in values:
                first, first_node = owners.setdefault(key, (name, node))
                if first != name:
                    with suppress(NoAnswerError), probing(first, first_node) as probe:
                        self.require(key not in probe.values(), Fault.TWO_OWNERS, f"{first} and {name} serve {key}")

    def _check_values(self, name: str, values: dict[str, str | None]) -> None:
        for key, value in values.items():
            allowed = self._model.allowed_values(name, key)
            self.require(value in allowed, Fault.LOST_WRITE, f"{name} has {key} = {value}, not {set(allowed)}")
            self._model.record_read(name, key, value)

    def _overwrite(self, name: str, probe: Probe) -> None:
        """Offer a node all keys. It may acknowledge only those that no other cluster serves."""
        model = self._model
        for key in KEYS:
            if key not in model.served:
                continue        # a write would hide which value its next owner starts with
            value = f"value-{next(self._numbers)}"
            try:
                is_acknowledged = probe.write(key, value)
            except NoAnswerError:
                model.record_write(key, value, is_acknowledged=False)
                raise
            if is_acknowledged:
                holder = model.holders[key]
                self.require(holder == name, Fault.TWO_OWNERS, f"{name} accepts a write to {key}, a key of {holder}")
                model.record_write(key, value, is_acknowledged=True)

    def _check_logins(self, name: str, probe: Probe, key: str) -> None:
        self.require(not probe.admits(ANONYMOUS, key), Fault.ANONYMOUS_READ, name)
        for user, account in self._model.accounts.items():
            if probe.admits(Login(user, account.password), key) == account.exists:
                account.known_to.add(name)
            else:
                is_due = account.is_everywhere or name in account.known_to
                self.require(not is_due, Fault.WRONG_USERS, f"{name} {_verdict(user, account)}")

    def _outdated_shards(self, user: str, account: Account) -> list[str]:
        """Return the running shards that lack a change."""
        outdated = []
        for name in filter(self._machines.is_running, self._model.shards):
            if keys := self._model.keys_of(name) & self._model.served:
                answers = self.ask(name, partial(Probe.admits, login=Login(user, account.password), key=min(keys)))
                outdated += [name] if (not account.exists) in answers else []
        return outdated

    def check_healthy(self, rows: list[dict[str, Any]]) -> None:
        """Check the shards that `status` calls healthy. They must learn every change of users that one of them had."""
        for row in rows:
            self._check_serves(row)
        self.require_eventually(self._find_disconnected, Fault.DISCONNECTED)
        for user, account in self._model.accounts.items():
            if not account.is_everywhere:
                self._wait_for_account(user, account, Fault.WRONG_USERS)
                account.is_everywhere = True

    def _find_disconnected(self) -> str:
        shards = self._model.shards
        for name in shards:
            for states in self.ask(name, Probe.states):
                if states.keys() != set(shards) or "unreachable" in states.values():
                    return f"{name} sees {states}"
        return ""

    def _wait_for_account(self, user: str, account: Account, fault: Fault) -> None:
        def find_problem() -> str:
            return ", ".join(f"{name} {_verdict(user, account)}" for name in self._outdated_shards(user, account))

        self.require_eventually(find_problem, fault)

    def check_stops_serving(self, name: str) -> None:
        """Wait until a replaced shard that was started again serves no key."""

        def find_problem() -> str:
            return f"{name} still serves keys" if any(self.ask(name, Probe.values)) else ""

        self.require_eventually(find_problem, Fault.TWO_OWNERS)

    # -- status 0 means that the output is true ------------------------------------------------------------------------

    def check_output(self, result: Result) -> None:
        self.require("Traceback" not in result.stderr, Fault.TRACEBACK, result.stderr)
        if not result.succeeded:
            return
        match result.words:
            case ("shard", "init", *_):
                self._check_init(result)
            case ("shard", "restore", directory, *_):
                self._check_init(result)
                self._check_restore(result, directory)
            case ("shard", "split", "begin", *_):
                self._check_begin(result)
            case ("shard", "split", "finish" | "run", *_):
                self._check_finish(result)
            case ("shard", "split", "cancel", *_):
                self._check_split_is_over(*result.json["shards"])
            case ("shard", "backup", directory, *_):
                self._check_shard_backup(result, directory)
            case ("snapshot", "save", file, *_):
                self._check_snapshot_save(result, file)
            case ("snapshot", "restore", *_):
                self._claim((self._machines.directory / result.json["directory"]).is_dir(), "no directory was created")

    def _claim(self, condition: object, detail: str) -> None:
        self.require(condition, Fault.FALSE_REPORT, detail)

    def _check_serves(self, shard: dict[str, Any]) -> None:
        name, slots = shard["name"], shard["slots"]
        for values in self.ask(name, Probe.values):
            wrong = values.keys() ^ keys_in(slots)
            self._claim(not wrong, f"{name} does not serve exactly slots {slots}: see {sorted(wrong)}")

    def _check_all_slots_once(self, shards: list[dict[str, Any]]) -> None:
        slots = sorted(slot for shard in shards for slot in slots_in(shard["slots"]))
        self._claim(slots == list(range(SLOTS)), "the shards do not have each slot once")

    def _check_init(self, result: Result) -> None:
        shards = result.json["shards"]
        self._check_all_slots_once(shards)
        for shard in shards:
            self._check_serves(shard)
            answers = self.ask(shard["name"], partial(Probe.admits, login=ANONYMOUS, key=min(keys_in(shard["slots"]))))
            self.require(not any(answers), Fault.ANONYMOUS_READ, shard["name"])

    def _check_restore(self, result: Result, directory: str) -> None:
        self._claim(directory in self._model.directories, f"{directory} is not a complete backup")
        expected = {key: each for backup in self._model.directories[directory] for key, each in backup.values.items()}
        for shard in result.json["shards"]:
            for values in self.ask(shard["name"], Probe.values):
                for key, value in values.items():
                    self._claim(value in expected[key], f"{shard['name']} has {key} = {value}, unlike {directory}")

    def _check_begin(self, result: Result) -> None:
        name, slots = result.json["shard"], result.json["slots"]
        self._claim(result.option("--slots") in (None, slots), f"{name} splits off other slots: {slots}")
        self._claim(set(self.ask(name, Probe.state)) - {"serving"}, f"{name} is not splitting")

    def _check_finish(self, result: Result) -> None:
        (shard,) = result.json["shards"]
        self._claim(shard["name"] in self._model.sources, f"{shard['name']} never was a standby")
        self._check_split_is_over(shard)

    def _check_split_is_over(self, shard: dict[str, Any]) -> None:
        self._check_serves(shard)       # after these reads, no node's state lags
        for state in self.ask(shard["name"], Probe.state):
            self._claim(state in SETTLED, f"{shard['name']} is {state}")

    def _check_shard_backup(self, result: Result, directory: str) -> None:
        shards = result.json["shards"]
        self._check_all_slots_once(shards)
        backups = []
        for shard in shards:
            file, keys = shard["backup"]["file"], keys_in(shard["slots"])
            self._claim((self._machines.directory / file).is_file(), f"{file} does not exist")
            backups.append(self._model.record_backup(file, shard["name"], keys))
        self._model.directories[directory] = backups

    def _check_snapshot_save(self, result: Result, file: str) -> None:
        self._claim((self._machines.directory / file).is_file(), f"{file} does not exist")
        (name,) = self._machines.named_in(result.words)
        if name in self._model.shards:
            keys = set(self.ask(name, Probe.values)[0])
            self._model.record_backup(file, name, keys)
            says_so = re.search(r"\bshards?\b", result.text)
            self.require(says_so or len(keys) == len(KEYS), Fault.PARTIAL_BACKUP, result.text)

    def check_user_change(self, result: Result, user: str, account: Account) -> None:
        """Record a change of a user. It reaches every running shard, and the command names the others."""
        model = self._model
        model.accounts.pop(user, None)
        stopped = [name for name in model.shards if not self._machines.is_running(name)]
        if result.succeeded:
            lacking = stopped + self._outdated_shards(user, account)
            self.require(not lacking, Fault.LATE_REVOCATION, f"{lacking} lack it")
            self._wait_for_account(user, account, Fault.WRONG_USERS)
        elif stopped:
            unnamed = [name for name in stopped if not re.search(rf"\b{name}\b", result.text)]
            self.require(not unnamed, Fault.NO_REVOCATION, f"{unnamed} are not named: {result.text}")
            self._wait_for_account(user, account, Fault.NO_REVOCATION)
        account.known_to = set(model.shards) - {*stopped, *self._outdated_shards(user, account)}
        all_run = all(map(self._machines.is_running, model.sources.keys() - model.lost))
        account.is_everywhere = account.known_to == set(model.shards) and all_run
        if account.known_to:
            model.accounts[user] = account


def _verdict(user: str, account: Account) -> str:
    return f"refuses the new user {user}" if account.exists else f"admits the removed user {user}"
