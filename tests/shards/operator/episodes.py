"""The operator's tasks. Each begins and ends with healthy shards, and makes the plan's mistakes on the way.

The operator corrects a mistake only if a command fails. If the command accepts it, the checks meet its consequences.
"""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from random import Random
from threading import Event

from fastkv.chaos.local.node import NO_RESPONSE
from fastkv.chaos.local.polling import PATIENCE_S
from tests.framework.clients import PASSWORD
from tests.framework.cluster import eventually
from tests.shards.http_clients import REDIRECT
from tests.shards.operator.actions import BRIEF_S, Operator
from tests.shards.operator.advice import follow_advice, initialize
from tests.shards.operator.checks import Checks
from tests.shards.operator.machines import SHARDS_USER, Machines, config_of
from tests.shards.operator.model import SLOTS_PER_KEY, Backup, Model, slot_of
from tests.shards.operator.plan import Mistake, Plan

USERS = ("alice", "bob")
MIN_KEYS_TO_SPLIT = 6
"""A shard without one of the model's keys would be invisible to the checks."""


def run_plan(plan: Plan, directory: Path, code: Path, *, postgres: str = "", patience_s: float = PATIENCE_S) -> None:
    """Run a plan with the product in the directory `code`. An exception gets a note with the commands so far."""
    with Machines(directory, code, plan.nodes, postgres) as machines, machines.explaining(plan):
        model = Model()
        operator = Operator(plan, machines, model, Checks(machines, model, patience_s))
        for number, name in enumerate(("create", *plan.episodes)):
            machines.note(f"## {name}")
            operator.random = Random(f"{plan.seed}/{number}")       # timing in one episode does not change the next
            EPISODES[name](operator)
            follow_advice(operator)


# -- mistakes that several tasks share ---------------------------------------------------------------------------------


def _misconfigure(operator: Operator, name: str, source: str = "") -> bool:
    """Perhaps give a new cluster a wrong setting, and return whether it has one."""
    machines = operator.machines
    if operator.errs(Mistake.NO_AUTH):
        setting = {"auth": False}
    elif operator.errs(Mistake.NO_SHARDS_USER):
        setting = {"user": "nobody"}
    elif source and machines.postgres and operator.errs(Mistake.SOURCE_SCHEMA):
        setting = {"schema_of": source}
    else:
        return False
    machines.configure(name, **setting)
    machines.note(f"# {name} has {setting}")
    return True


def _correct_settings(operator: Operator, name: str) -> None:
    operator.machines.stop(name)
    operator.machines.configure(name)
    if operator.machines.has_data(name):
        operator.machines.start(name)


def _wrong_address(operator: Operator, name: str) -> str:
    """Return another port of a cluster, or the address of any cluster, even of a lost one."""
    machines, random = operator.machines, operator.random
    if random.random() < 0.5:
        return random.choice(machines.other_ports(name))
    return machines.address(random.choice(list(machines.clusters)))


def _init_with_wrong_address(operator: Operator, names: list[str]) -> None:
    addresses = operator.addresses(names)
    position = operator.random.randrange(len(names))
    replaced = operator.random.randint(0, 1)
    addresses[position : position + replaced] = [_wrong_address(operator, names[position])]
    operator.try_once("shard", "init", *addresses)


def _change_a_user(operator: Operator) -> None:
    user = operator.random.choice(USERS)
    account = operator.model.accounts.get(user)
    if account and account.exists:
        operator.remove_user(user)
    else:
        operator.set_user(user)


def _interrupt(operator: Operator) -> None:
    """Perhaps run a command that has nothing to do with the task."""
    if not operator.errs(Mistake.INTERRUPTION) or not operator.running_shards:
        return
    random = operator.random
    shard = random.choice(operator.running_shards)
    anything = random.choice(operator.clusters)
    commands = [
        ("shard", "init", *operator.addresses(operator.model.shards)),
        ("shard", "init", *operator.addresses(random.sample(operator.clusters, len(operator.clusters)))),
        ("shard", "split", "begin", *operator.endpoints(shard)),
        ("shard", "split", "finish", operator.machines.address(anything)),
        ("shard", "split", "cancel", *operator.endpoints(anything)),
        ("shard", "backup", operator.new_name("backups"), *operator.endpoints(shard)),
        ("snapshot", "save", operator.new_name("backup"), *operator.endpoints(anything), "--timeout", str(BRIEF_S)),
    ]
    if random.random() < 0.25:
        _change_a_user(operator)
    else:
        operator.try_once(*random.choice(commands))


def _choose_victim(operator: Operator) -> str:
    """Return any shard, but more often the one with the lowest slots, which begins as the first."""
    shards = operator.model.shards
    if operator.plan.victim is not None:
        return shards[operator.plan.victim]
    return operator.random.choice((shards[0], *shards))


def _ensure_backup(operator: Operator, name: str) -> Backup:
    return eventually(lambda: operator.save(name), within_s=600, what=f"a backup of {name}")


# -- the first `init` --------------------------------------------------------------------------------------------------


def create(operator: Operator) -> None:
    machines = operator.machines
    names = [operator.add_cluster("shard") for _ in range(operator.plan.shards)]
    init = ("shard", "init", *operator.addresses(names))
    lacks_user = len(names) > 1 and operator.errs(Mistake.NO_SHARDS_USER)
    is_misconfigured = len(names) > 1 and not lacks_user and _misconfigure(operator, names[-1])
    for name in names:
        machines.start(name)
    for name in names:
        machines.clusters[name].wait_until_ready()
    if lacks_user and operator.run(*init).succeeded:
        return
    _create_shards_user(operator, names[0])
    if is_misconfigured and not operator.run(*init).succeeded:
        _correct_settings(operator, names[-1])
    if operator.errs(Mistake.WRONG_ADDRESS):
        operator.try_once(*init, _wrong_address(operator, names[0]))
    operator.persist(*init)


def _create_shards_user(operator: Operator, name: str) -> None:
    leader = operator.machines.clusters[name].leader()
    role = {"set": "role", "name": SHARDS_USER, "rights": ["backup"]}
    user = {"set": "user", "name": SHARDS_USER, "roles": [SHARDS_USER], "password": PASSWORD}
    for request in role, user:
        eventually(lambda request=request: leader.request("POST", "/cluster/access", request)[0] == 200)


# -- splits ------------------------------------------------------------------------------------------------------------


def _largest_shard(operator: Operator) -> str:
    shards = operator.random.sample(operator.model.shards, len(operator.model.shards))
    return max(shards, key=lambda name: len(operator.model.keys_of(name)))


def _slots_option(operator: Operator, source: str) -> tuple[str, ...]:
    """Return no option, or one that moves the slots around some keys in the middle of a shard."""
    slots = sorted(map(slot_of, operator.model.keys_of(source)))[1:-1]
    if operator.random.random() < 0.7 or slots[-1] - slots[0] > len(slots) * SLOTS_PER_KEY:
        return ()
    return "--slots", f"{slots[0]}-{slots[len(slots) // 2]}"


def split(operator: Operator) -> None:
    """Split a shard step by step."""
    machines, source = operator.machines, _largest_shard(operator)
    begin = ("shard", "split", "begin", *operator.endpoints(source), *_slots_option(operator, source))
    stale = None
    if operator.errs(Mistake.STALE_BACKUP):
        operator.run(*begin)
        stale = operator.save(source)
        operator.persist("shard", "split", "cancel", *operator.endpoints(source))
    operator.persist(*begin)
    _interrupt(operator)
    backup = stale or _ensure_backup(operator, source)
    standby = operator.add_standby(source)
    is_misconfigured = _misconfigure(operator, standby, source)
    if not operator.restore(backup.file, standby, "--standby"):
        return
    _interrupt(operator)
    finish = ("shard", "split", "finish")
    if operator.errs(Mistake.SOURCE_ADDRESS):
        operator.try_once(*finish, machines.address(source))
    if operator.errs(Mistake.WRONG_ADDRESS):
        operator.try_once(*finish, _wrong_address(operator, standby))
    if is_misconfigured and not operator.run(*finish, machines.address(standby), limit_s=3 * BRIEF_S).succeeded:
        _correct_settings(operator, standby)
    if operator.errs(Mistake.CRASH_IN_SPLIT):
        _finish_and_crash(operator, source, standby)
    else:
        operator.persist(*finish, machines.address(standby), limit_s=3 * BRIEF_S)
    _interrupt(operator)


def _finish_and_crash(operator: Operator, source: str, standby: str) -> None:
    """Stop one side as soon as the source has released the slots, which is often before the takeover."""
    machines, victim = operator.machines, operator.random.choice((source, standby))
    node, has_ended = next(iter(machines.clusters[source])), Event()
    keys = sorted(operator.model.keys_of(source), key=slot_of)

    def is_redirected(key: str) -> bool:
        return node.request("GET", f"/kv/{key}", None, REDIRECT)[0] == 307

    def crash_at_release() -> None:
        with suppress(*NO_RESPONSE):
            while not has_ended.is_set() and not any(map(is_redirected, (keys[1], keys[-1]))):
                pass
        machines.stop(victim)

    with ThreadPoolExecutor() as pool:
        crash = pool.submit(crash_at_release)
        limit = str(2 * BRIEF_S)
        machines.run(("shard", "split", "finish", machines.address(standby), "--wait", limit, "--timeout", limit))
        has_ended.set()
        crash.result()
    operator.checks.check_invariants()
    if operator.random.random() < 0.5:
        operator.lose(victim)


def split_run(operator: Operator) -> None:
    """Split a shard with one command."""
    machines, source = operator.machines, _largest_shard(operator)
    standby = operator.add_standby(source)
    command = ("shard", "split", "run", "--config", config_of(standby), *operator.endpoints(source))
    command += (*_slots_option(operator, source), *operator.deploy_option())
    is_wrong = True
    if operator.errs(Mistake.RUNNING_NODES):
        machines.start(standby)
    elif operator.errs(Mistake.USED_NODES):
        operator.restore(_ensure_backup(operator, source).file, standby)
        machines.stop(standby)
    else:
        is_wrong = _misconfigure(operator, standby, source)
    if is_wrong and not operator.run(*command, limit_s=3 * BRIEF_S).succeeded:
        machines.erase(standby)
        machines.configure(standby)
    _interrupt(operator)
    operator.persist(*command)


# -- restores ----------------------------------------------------------------------------------------------------------


def replace_shard(operator: Operator) -> None:
    """Lose one shard, and restore it."""
    machines, model, random = operator.machines, operator.model, operator.random
    victim, backup = _age_a_backup(operator)
    others = [name for name in model.shards if name != victim]
    if others and operator.errs(Mistake.REPLACED_TOO_EARLY):
        early = operator.add_cluster("restored")
        operator.restore_shard(backup, early)
        operator.try_once("shard", "init", *operator.addresses([early, *others]))
        operator.discard(early)
    operator.lose(victim)
    _interrupt(operator)
    keeps_name = backup.shard == victim and random.random() < 0.25
    if keeps_name:
        machines.erase(victim)
        model.lost.remove(victim)
    new = victim if keeps_name else operator.add_cluster("restored")
    is_misconfigured = bool(others) and _misconfigure(operator, new)
    if not operator.restore_shard(backup, new, *["--keep-name"] * keeps_name):
        machines.configure(new)
        return
    names = random.sample([new, *others], len(others) + 1)
    init = ["shard", "init", *operator.addresses(names)]
    if is_misconfigured and not initialize(operator, init, operator.run).succeeded:
        _correct_settings(operator, new)
    if operator.errs(Mistake.OMITTED_SHARD):
        _init_without_each(operator, names, others)
    if operator.errs(Mistake.WRONG_ADDRESS):
        _init_with_wrong_address(operator, names)
    initialize(operator, init, operator.persist)
    if others and not keeps_name and operator.errs(Mistake.OLD_SHARD_RETURNS):
        follow_advice(operator)
        machines.start(victim)
        operator.checks.check_stops_serving(victim)
        operator.checks.check_invariants()
        machines.stop(victim)


def _age_a_backup(operator: Operator) -> tuple[str, Backup]:
    """Choose the shard to lose. Return it, and a backup that has its keys but may lack later events."""
    model, random = operator.model, operator.random
    changes_users = operator.errs(Mistake.STALE_USERS)
    victim = _choose_victim(operator)
    splits = operator.errs(Mistake.STALE_BACKUP) and len(model.keys_of(victim)) >= MIN_KEYS_TO_SPLIT
    leaving, joining = random.sample(USERS, 2)
    if changes_users:
        operator.set_user(leaving)
    backup = _ensure_backup(operator, victim)
    if splits:
        standby = operator.add_standby(victim)
        operator.run("shard", "split", "run", "--config", config_of(standby), *operator.endpoints(victim))
        follow_advice(operator)
        if standby in model.shards and operator.plan.victim is None and random.random() < 0.25:
            victim = standby
    if changes_users:
        operator.remove_user(leaving)
        operator.set_user(joining)
    if random.random() < 0.25:
        backup = random.choice(model.backups_with(model.keys_of(victim)))
    return victim, backup


def _init_without_each(operator: Operator, names: list[str], others: list[str]) -> None:
    """Omit each surviving shard in turn. It may be down, but is not destroyed."""
    for omitted in others:
        is_down = operator.random.random() < 0.3
        if is_down:
            operator.machines.stop(omitted)
        operator.try_once("shard", "init", *operator.addresses(name for name in names if name != omitted))
        if is_down:
            operator.machines.start(omitted)


def restore_all(operator: Operator) -> None:
    """Restore all shards beside the running ones, and then keep either the old or the new."""
    machines, model = operator.machines, operator.model
    old = model.shards
    earlier = _ensure_directory(operator) if operator.errs(Mistake.USED_NODES) else None
    directory = _ensure_directory(operator)
    new = [operator.add_cluster("restored") for _ in old]
    model.copies.update(new)
    configs, deploy = list(map(config_of, new)), operator.deploy_option()
    restore = ("shard", "restore", directory, *configs, *deploy)
    wrong = restore
    if earlier:
        operator.run("shard", "restore", earlier, *configs, *deploy)
        for name in new if operator.random.random() < 0.7 else ():
            machines.stop(name)
    elif operator.errs(Mistake.RUNNING_NODES):
        for name in new:
            machines.start(name)
        for name in new:
            _create_shards_user(operator, name)
    elif len(new) > 1 and operator.errs(Mistake.WRONG_ADDRESS):
        wrong = ("shard", "restore", directory, *configs[:-1], *configs[: operator.random.randint(0, 1)], *deploy)
    elif len(new) == 1 or not _misconfigure(operator, new[-1]):
        wrong = ()
    if wrong and not operator.run(*wrong, limit_s=3 * BRIEF_S).succeeded:
        for name in new:
            machines.erase(name)
            machines.configure(name)
    operator.persist(*restore)
    if operator.random.random() < 0.5:
        for name in new:
            operator.discard(name)
        return
    model.origins.update(zip(new, model.directories[directory], strict=True))
    for name in old:
        operator.lose(name)


def _ensure_directory(operator: Operator) -> str:
    def back_up() -> str | None:
        directory = operator.back_up_all()
        return directory if directory in operator.model.directories else None

    return eventually(back_up, within_s=600, what="a backup of all shards")


# -- outages -----------------------------------------------------------------------------------------------------------


def outage(operator: Operator) -> None:
    """Revoke access while a shard is down."""
    user = operator.random.choice(USERS)
    operator.set_user(user)
    operator.machines.stop(_choose_victim(operator))
    operator.checks.check_invariants()
    operator.remove_user(user)
    _interrupt(operator)


EPISODES = {episode.__name__: episode for episode in (create, split, split_run, replace_shard, restore_all, outage)}
