"""What the operator can do. Every command is followed by the checks."""

from collections.abc import Iterable
from itertools import count
from random import Random
from typing import Any

from tests.shards.operator.checks import SETTLED, Checks
from tests.shards.operator.faults import Fault
from tests.shards.operator.machines import DEPLOY, Machines, Result, config_of
from tests.shards.operator.model import KEYS, Account, Backup, Model
from tests.shards.operator.plan import Mistake, Plan
from tests.shards.operator.probes import Probe

Row = dict[str, Any]
"""A cluster in the output of `fastkv shard status`."""

BRIEF_S = 2
"""The time limit of a command that is likely to wait in vain. No check depends on whether it suffices."""
PATIENT_S = 20
WAITING_COMMANDS = {"init", "restore", "run", "finish", "cancel"}
CONFIRMED_COMMANDS = {"begin", "run"}


def texts_of(row: Row) -> list[str]:
    return [text for text in (row["advice"], *row["problems"]) if text]


class Operator:
    def __init__(self, plan: Plan, machines: Machines, model: Model, checks: Checks) -> None:
        self.plan = plan
        self.machines = machines
        self.model = model
        self.checks = checks
        self.random = Random(plan.seed)
        self._numbers = count(1)
        self._last_status: list[str] = []

    def errs(self, mistake: Mistake) -> bool:
        return mistake in self.plan.mistakes and self.random.random() < self.plan.rate

    def new_name(self, prefix: str) -> str:
        return f"{prefix}{next(self._numbers)}"

    @property
    def clusters(self) -> list[str]:
        """The clusters that the operator has not given up."""
        return [name for name in self.machines.clusters if name not in self.model.lost]

    @property
    def running_shards(self) -> list[str]:
        return list(filter(self.machines.is_running, self.model.shards))

    def addresses(self, names: Iterable[str]) -> list[str]:
        return list(map(self.machines.address, names))

    def endpoints(self, *names: str) -> tuple[str, str]:
        return "--endpoints", ",".join(self.addresses(names))

    # -- commands ------------------------------------------------------------------------------------------------------

    def run(self, *words: str, limit_s: int = PATIENT_S, kill_at: int = 0) -> Result:
        """Run a command, and check the rules."""
        if words[0] == "shard":
            words += ("--timeout", str(limit_s))
            words += ("--wait", str(limit_s)) if WAITING_COMMANDS & set(words[1:3]) else ()
            words += ("--yes",) if CONFIRMED_COMMANDS & set(words[2:3]) else ()
        if words[:2] != ("snapshot", "save"):
            words += ("--json",)
        result = self.machines.run(words, kill_at=kill_at)
        if words[:2] == ("shard", "init"):
            self._record_init(result)
        self.checks.check_output(result)
        self.checks.check_invariants()
        if not result.succeeded:
            self.checks.require_eventually(self._find_unexplained, Fault.UNEXPLAINED)
        return result

    def try_once(self, *words: str) -> Result:
        """Run a command that is probably wrong."""
        kill_at = self.random.randint(1, self.plan.stride) if self.errs(Mistake.KILL) and self.plan.rate < 1 else 0
        return self.run(*words, limit_s=BRIEF_S, kill_at=kill_at)

    def persist(self, *words: str, limit_s: int = PATIENT_S) -> Result:
        """Run a command, and usually repeat it if it is killed."""
        kill_at = 0
        while self.errs(Mistake.KILL):
            kill_at += self.random.randint(1, self.plan.stride)
            result = self.run(*words, limit_s=limit_s, kill_at=kill_at)
            if not result.was_killed or self.random.random() >= self.plan.persistence:
                return result
        return self.run(*words, limit_s=limit_s)

    def _record_init(self, result: Result) -> None:
        """Note which restored clusters clients use.

        Without a running shard in its list, `init` cannot know of any, and makes a copy. That lasts until it serves
        only the keys of lost shards.
        """
        model, listed = self.model, set(self.machines.named_in(result.words))
        is_apart = bool(model.shards) and listed.isdisjoint(model.shards)
        for name in listed & model.origins.keys() - model.lost:
            if (is_apart or name in model.copies) and self.machines.is_running(name):
                model.copies.discard(name)
                if self.checks.ask(name, Probe.values)[0].keys() - model.at_risk:
                    model.copies.add(name)

    def deploy_option(self) -> tuple[str, ...]:
        return ("--deploy", DEPLOY) if self.random.random() < self.plan.deploy else ()

    # -- status --------------------------------------------------------------------------------------------------------

    def status(self) -> list[Row]:
        """Return what `fastkv shard status` says about the running clusters, and the shards that they know."""
        running = list(filter(self.machines.is_running, self.clusters))
        if not running:
            return []
        for limit in "0.5", "5":        # it waits this long for each shard that is down
            result = self.machines.run(("shard", "status", *self.endpoints(*running), "--timeout", limit, "--json"))
            self.checks.check_output(result)
            rows = result.json.get("shards", [])
            if set(running) <= {row["name"] for row in rows if row["state"] != "unreachable"}:
                break
        lines = [f"    {row['name']} ({row['state']}): {text}" for row in rows for text in texts_of(row)]
        for line in lines if lines != self._last_status else ():
            self.machines.note(line)
        self._last_status = lines
        return rows

    def _find_unexplained(self) -> str:
        """Return a cluster or a key that does not serve, and about which `status` is silent."""
        rows = {row["name"]: row for row in self.status()}
        for name in filter(self.machines.is_running, self.clusters):
            if name not in rows:
                return f"{name} is not listed"
            if rows[name]["state"] not in SETTLED and not rows[name]["advice"]:
                return f"{name} is {rows[name]['state']}, without advice"
        has_advice = any(map(texts_of, rows.values()))
        if self.running_shards and not has_advice and len(self.model.served) < len(KEYS):
            self.checks.check_invariants()
            return "no shard serves some keys"
        return ""

    # -- clusters ------------------------------------------------------------------------------------------------------

    def add_cluster(self, prefix: str) -> str:
        name = self.new_name(prefix)
        self.machines.add(name)
        return name

    def add_standby(self, source: str) -> str:
        name = self.add_cluster("standby")
        self.model.sources[name] = source
        return name

    def lose(self, name: str) -> None:
        """Stop a cluster, and give up its data."""
        self.machines.stop(name)
        self.checks.check_invariants()
        self.model.record_loss(name)
        self.machines.note(f"# {name} is lost")
        if not self.model.shards:
            self.model.copies.clear()

    def discard(self, name: str) -> None:
        """Delete a cluster that is said to be unused. That excuses no loss of data."""
        self.machines.erase(name)
        self.model.lost.add(name)

    # -- backups -------------------------------------------------------------------------------------------------------

    def save(self, name: str) -> Backup | None:
        """Back up one shard."""
        file = self._back_up(("snapshot", "save"), "backup", ("--shard", name, *self.endpoints(name)))
        return next((backup for backup in self.model.backups if backup.file == file), None)

    def back_up_all(self) -> str:
        """Back up all shards, and return the directory, which may be incomplete."""
        return self._back_up(("shard", "backup"), "backups", self.endpoints(self.random.choice(self.running_shards)))

    def _back_up(self, command: tuple[str, str], prefix: str, endpoints: tuple[str, ...]) -> str:
        """Return the name of the result. If a killed attempt has taken the first one, choose another, as advised."""
        path = self.new_name(prefix)
        if "choose another name" in self.persist(*command, path, *endpoints).text:
            path = self.new_name(prefix)
            self.run(*command, path, *endpoints)
        return path

    def restore(self, file: str, name: str, *flags: str) -> bool:
        """Restore each node of a cluster, and start them. Return False if one has no data afterwards."""
        for node in self.machines.clusters[name]:
            self.persist("snapshot", "restore", file, "--config", config_of(name), "--node-id", node.node_id, *flags)
        if not self.machines.has_data(name):
            return False
        self.machines.start(name)
        return True

    def restore_shard(self, backup: Backup, name: str, *flags: str) -> bool:
        self.model.origins[name] = backup
        return self.restore(backup.file, name, *flags)

    # -- users ---------------------------------------------------------------------------------------------------------

    def set_user(self, user: str) -> None:
        account = Account(self.new_name("password-"), exists=True)
        self._change_user(user, account, "set", user, "--role", "admin", "--password")

    def remove_user(self, user: str) -> None:
        if (account := self.model.accounts.get(user)) and account.exists:
            self._change_user(user, Account(account.password, exists=False), "remove", user)

    def _change_user(self, user: str, account: Account, *words: str) -> None:
        if not (running := self.running_shards):
            return
        options = (*self.endpoints(self.random.choice(running)), "--timeout", str(PATIENT_S))
        result = self.machines.run(("user", *words, *options), stdin=account.password)
        self.checks.check_output(result)
        self.checks.check_user_change(result, user, account)
        self.checks.check_invariants()
