"""Backups of shards: the shipped schedules, dead shards, retention, shared archives and object storage."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from fastkv.chaos.local.ports import free_ports
from fastkv.storage.backup.archive_read import ArchivedLog, find_runs
from tests.fixtures import checkouts
from tests.framework.clients import binary_client, cli_environment
from tests.framework.cluster import eventually
from tests.shards.deployment import HIGH, LOW, Deployment, release

pytestmark = pytest.mark.e2e

DEPLOY = Path(__file__).parents[2] / "deploy"
FUTURE_SET = "shards-20991231T000000Z-0000"
LAST_BACKUP = "last_backup_timestamp_seconds"


@pytest.fixture
def backups(tmp_path):
    (tmp_path / "backups").mkdir()
    return tmp_path / "backups"


def last_backups(cluster):
    return [node.metric(LAST_BACKUP) for node in cluster]


def listing(directory):
    """Return the names in a directory, and in its sets."""
    return {path.name: path.is_dir() and sorted(each.name for each in path.iterdir()) for path in directory.iterdir()}


def back_up(deployment, *arguments):
    """Run `shard backup`, and return its exit status and result."""
    result = deployment.attempt("shard", "backup", "--json", *arguments)
    assert result.stdout, (result.output, result.exception)
    return result.exit_code, json.loads(result.stdout)


def restore_all(deployment, directory, *names):
    new = [deployment.add(name) for name in names]
    for cluster in new:
        deployment.callback(deployment.attempt, "cluster", "stop", "--data-dir", cluster.directory / "data")
    command = [sys.executable, "-m", "fastkv", "shard", "restore", directory, *(cluster.config for cluster in new)]
    subprocess.run(command, env=os.environ | cli_environment(deployment.seed), check=True)
    return new


def test_a_backup_of_one_shard_says_so(deployment, tmp_path):
    a, b = deployment.start(a=1, b=1)
    warning = "only the slots 0-8191 of shard a; to back up all shards, use `fastkv shard backup`"
    command = [sys.executable, "-m", "fastkv", "snapshot", "save", "-", "--shard", "a", "--endpoints", a.endpoints]
    assert warning in subprocess.run(command, capture_output=True, check=True).stderr.decode()
    deployment.run("snapshot", "save", tmp_path / "stale", "--stale", "--shard", "a")
    assert last_backups(a) == [0]       # one is unverified, and the other may be old

    assert warning in deployment.attempt("snapshot", "save", tmp_path / "text", "--shard", "a").stderr
    for arguments in ("save", tmp_path / "json", "--shard", "a"), ("status", tmp_path / "json"):
        described = json.loads(deployment.run("snapshot", *arguments, "--json"))
        assert (described["shard"], described["slots"], described["partial"]) == ("a", "0-8191", True)
    assert last_backups(a) > [0] == last_backups(b)

    assert "--directory names backups by date" in deployment.refusal("shard", "backup", tmp_path)
    deployment.run("shard", "backup", "--directory", tmp_path)
    for arguments in (), (tmp_path / "new", "--keep", 1), ("--remote", "bucket"), ("--directory", ".", "--run", 1):
        assert deployment.attempt("shard", "backup", *arguments).exit_code == 2
    assert "not to 'b'" in deployment.refusal("shard", "backup", "--directory", tmp_path, "--cluster", "b")


@pytest.mark.long
def test_a_dead_shard_fails_the_backup_and_costs_no_other(deployment, backups):
    a, b = deployment.start(a=1, b=1)
    nightly = ("--directory", backups, "--keep", 1, "--endpoints", a.endpoints, "--timeout", 3)
    status, complete = back_up(deployment, *nightly[:-2])
    assert status == 0
    kept = {Path(complete["directory"]).name: ["a.fkvbackup", "b.fkvbackup", "shards.json"]}

    for dead, alive in (b, a), (a, b):      # the endpoints are those of a alone
        before = last_backups(dead)
        for node in dead:
            node.kill()
        status, result = back_up(deployment, *nightly)
        assert (status, result["failed"]) == (4, [dead.name])
        assert f"shard {dead.name} was not backed up" in result["error"]
        kept[Path(result["directory"]).name] = sorted([f"{alive.name}.fkvbackup", "incomplete.json"])
        assert listing(backups) == kept
        dead.start()
        assert last_backups(dead) == before > [0]

    status, result = back_up(deployment, *nightly[:-2])
    assert (status, len(result["removed"])) == (0, 3)
    assert list(listing(backups)) == [Path(result["directory"]).name]


@pytest.mark.long
def test_an_outdated_set_from_the_future_does_not_hide_the_other_shards(deployment, backups):
    a, b = deployment.start(a=1, b=1)
    ahead = Path(back_up(deployment, "--directory", backups)[1]["directory"]).rename(backups / FUTURE_SET)
    deployment.run("put", LOW, "later")
    (moved,) = b
    manifest = (ahead / "shards.json").read_text()
    (ahead / "shards.json").write_text(manifest.replace(f":{moved.raft_port}", f":{free_ports(1)[0]}"))
    back_up(deployment, "--directory", backups)
    a.close()
    _, result = back_up(deployment, "--directory", backups, "--keep", 1, "--endpoints", a.endpoints, "--timeout", 3)
    assert (result["failed"], result["removed"]) == (["a"], [str(ahead)])


@pytest.mark.long
def test_a_set_with_a_missing_file_is_not_the_last_complete_one(deployment, backups):
    _, b = deployment.start(a=1, b=1)
    intact, damaged = (Path(back_up(deployment, "--directory", backups)[1]["directory"]) for _ in range(2))
    (damaged / "b.fkvbackup").unlink()
    b.close()
    _, result = back_up(deployment, "--directory", backups, "--keep", 1)
    assert (result["removed"], intact.exists()) == ([str(damaged)], True)


@pytest.mark.long
@pytest.mark.parametrize("code", ["WRONG_CLUSTER", "CHANGE_REFUSED"], ids=["empty", "restored"])
def test_a_shard_that_has_lost_its_data_is_not_backed_up(deployment, backups, code):
    a, _ = deployment.start(a=1, b=1)
    nightly = ("--directory", backups, "--keep", 1, "--endpoints", a.endpoints)
    complete = Path(back_up(deployment, *nightly)[1]["directory"])
    (node,) = a
    node.kill()
    shutil.rmtree(node.data_path)
    if code == "CHANGE_REFUSED":
        deployment.restore(complete / "a.fkvbackup", a, "--keep-name")
    a.start()
    status, result = back_up(deployment, *nightly)
    assert (status, result["code"], result["failed"], result["removed"]) == (1, code, ["a"], [])
    assert sorted(listing(Path(result["directory"]))) == ["b.fkvbackup", "incomplete.json"]


@pytest.mark.long
def test_the_shipped_timer_follows_a_cluster_through_init_and_a_split(tmp_path, backups):
    unit = (DEPLOY / "systemd/fastkv-backup.service").read_text()
    command = re.search(r"^ExecStart=\S+ (.*)", unit, re.MULTILINE)[1]
    command = command.replace("/backup", str(backups)).replace("--keep 14", "--keep 2")
    with Deployment(tmp_path, secure=True) as deployment:
        a = deployment.add("a", 3)
        a.start()
        deployment.run("role", "set", "backup", "--right", "backup")
        deployment.run("user", "set", "job", "--role", "backup")
        token = json.loads(deployment.run("token", "create", "job", "--json"))["token"]
        login = {"FASTKV_ENDPOINTS": a.endpoints, "FASTKV_CA": deployment.ca, "FASTKV_ACCESS_TOKEN": token}

        def run_timer():
            arguments = [sys.executable, "-m", "fastkv", *shlex.split(command), "--timeout", "60"]
            done = subprocess.run(arguments, env=os.environ | login, capture_output=True, text=True, check=False)
            assert (done.returncode, done.stderr) == (0, "")
            return sorted(listing(backups).values(), key=lambda names: len(names or ()))

        with deployment.client() as kv:
            kv.put_many({f"key-{number}": "v" for number in range(200)})
        deployment.run("snapshot", "save", "--directory", backups)      # as the timer of 0.5 did
        deployment.run("put", "key-0", "changed")
        assert run_timer() == [False, False]
        assert min(last_backups(a)) > 0

        deployment.run("shard", "init", a.endpoints)
        alone = ["a.fkvbackup", "shards.json"]
        assert run_timer() == [False, alone]

        d = deployment.split(a, deployment.add("d"))
        deployment.wait_until_serving(a, d)
        assert last_backups(d) == [0]
        assert run_timer() == [alone, ["a.fkvbackup", "d.fkvbackup", "shards.json"]]
        assert last_backups(d) > [0]

        (newest,) = backups.glob("*/d.fkvbackup")
        new = restore_all(deployment, newest.parent, "a2", "d2")
        deployment.wait_until_serving(*new)
        assert last_backups(new[0]) == [0]
        with binary_client(*new[0], follow_leader=True) as kv:
            assert len(list(kv.scan(prefix="key-"))) == 200

        before = listing(backups)
        assert back_up(deployment, "--directory", backups, "--keep", 1, "--endpoints", new[0].endpoints)[0] == 0
        assert before.items() <= listing(backups).items()


@pytest.mark.long
def test_a_backup_during_a_split_has_all_slots_or_fails(deployment, backups):
    (a,) = deployment.start(a=1)
    d = deployment.begin(a, deployment.add("d"))
    d.start()
    refusal = deployment.refusal("snapshot", "save", backups / "standby", "--shard", "d", "--endpoints", d.endpoints)
    assert "is the standby of a split" in refusal
    assert "leader" not in refusal
    status, result = back_up(deployment, backups / "during", "--endpoints", d.endpoints)
    assert (status, [each["slots"] for each in result["shards"]]) == (0, ["0-16383"])

    a.leader().put(HIGH, "v")
    release(a, d)
    deployment.wait_until_serving(a, d)
    status, result = back_up(deployment, backups / "after")
    assert (status, [each["slots"] for each in result["shards"]]) == (0, ["0-8191", "8192-16383"])


# -- a shared archive --------------------------------------------------------------------------------------------------


def archiving(archive):
    return {"backup": {"archive_dir": str(archive), "archive_interval_s": 1}, "storage": {"segment_bytes": 65536}}


def fill_log(cluster, key, value):
    """Write several segments that end with `value`, and wait until they are archived."""
    with binary_client(cluster.leader()) as kv:
        for _ in range(12):
            kv.put(key, bytes(20_000))
        revision = kv.put(key, value)
    (node,) = cluster
    applied, disk = node.health()["applied_index"], json.loads((node.data_path / "identity.json").read_text())["disk"]
    archive = cluster.directory.parent / "archive"
    run = eventually(lambda: next((each for each in find_runs(archive) if f"{disk:016x}" in each.name), None))
    eventually(lambda: (run / "times").exists() and int((run / "times").read_text().split()[-1]) >= applied)
    return run, revision


@pytest.mark.parametrize("command", [("snapshot", "save"), pytest.param(("shard", "backup"), marks=pytest.mark.long)])
def test_a_new_shard_prunes_only_its_own_archive(tmp_path, backups, command):
    archive = tmp_path / "archive"
    with Deployment(tmp_path, settings=archiving(archive)) as deployment:
        (a,) = deployment.start(a=1)
        deployment.run(*command, "--directory", backups)
        (old,) = backups.glob("**/*.fkvbackup")
        _, revision = fill_log(a, LOW, "wanted")
        d = deployment.split(a, deployment.add("d"))
        run, _ = fill_log(d, HIGH, "v")

        kept = ("--keep", 1, "--shard", "d") if command[0] == "snapshot" else ("--keep", 2)
        pruning = ("--directory", backups, *kept, "--archive", archive)
        removed = json.loads(deployment.run(*command, *pruning, "--endpoints", d.endpoints, "--json"))["removed"]
        assert {Path(path).parent for path in removed} == {run}
        restored = deployment.restore(old, deployment.add("a2"), "--archive", archive, "--to-revision", revision)
        restored.start()
        deployment.run("shard", "init", "--undo", restored.endpoints)
        assert deployment.run("get", LOW, "--endpoints", restored.endpoints).strip() == "wanted"


@pytest.mark.long
def test_clusters_with_one_name_share_a_directory_and_an_archive(tmp_path, backups):
    archive = tmp_path / "archive"
    with Deployment(tmp_path, settings=archiving(archive)) as deployment:
        ours, theirs = (deployment.add(directory, cluster={"name": "shop"}) for directory in ("ours", "theirs"))
        scheduled = ("snapshot", "save", "--directory", backups, "--keep", 1, "--archive", archive, "--json")
        for cluster in ours, theirs:
            cluster.start().put("key", "first")
        fill_log(theirs, "key", "theirs")
        old = json.loads(deployment.run(*scheduled, "--endpoints", ours.endpoints))["file"]
        our_run, _ = fill_log(ours, "key", "ours")
        their_run, _ = fill_log(theirs, "key", "theirs")
        assert ArchivedLog(their_run, 0).last > ArchivedLog(our_run, 0).last

        (backups / "shop-20200101T000000Z-1.fkvbackup").write_text("truncated")
        restored = deployment.restore(old, deployment.add("new"), "--archive", archive)
        assert restored.start().get("key")[1]["value"] == "ours"
        removed = json.loads(deployment.run(*scheduled, "--endpoints", theirs.endpoints))["removed"]
        assert {Path(path).parent for path in removed} == {their_run}


@pytest.mark.long
def test_a_cluster_restored_under_its_name_prunes_the_old_archive_only_with_the_old_backups(tmp_path, backups):
    archive, elsewhere = tmp_path / "archive", tmp_path / "elsewhere"
    elsewhere.mkdir()
    with Deployment(tmp_path, settings=archiving(archive)) as deployment:

        def prune(directory):
            saved = deployment.run("snapshot", "save", "--directory", directory, "--keep", 1, "--archive", archive)
            return {Path(path).parent for path in re.findall(r"^removed (.*)", saved, re.MULTILINE)}

        old = deployment.add("shop")
        old.start().put("key", "first")
        prune(backups)
        old_run, _ = fill_log(old, "key", "old")
        old.close()
        new = deployment.restore(*backups.iterdir(), deployment.add("new", cluster={"name": "shop"}), "--keep-name")
        new.start()
        new_run, _ = fill_log(new, "key", "new")
        assert prune(elsewhere) == {new_run}
        assert prune(backups) == {backups, old_run}


# -- object storage ----------------------------------------------------------------------------------------------------


def run_job(cluster, bucket, job, **environment):
    """Run the chart's script as a release's Job does, with a directory as the bucket."""
    environment = {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "RCLONE_CONFIG": os.devnull,
        "RCLONE_CONFIG_S3_TYPE": "local",
        "FASTKV_ENDPOINTS": cluster.endpoints,
        "BACKUP_TO": str(bucket),
        "BACKUP_KEEP": "2",
        "RELEASE_NAME": cluster.name,
        "JOB_NAME": f"{cluster.name}-backup-{job}",
    } | environment
    command = ["bash", DEPLOY / "helm/fastkv/files/backup.sh"]
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.long
@pytest.mark.needs("rclone")
def test_the_chart_s_jobs_share_one_backup_of_all_shards(deployment, backups):
    a, b = deployment.start(a=1, b=1)
    namesake = deployment.add("namesake", cluster={"name": "a"})
    namesake.start()
    with deployment.client() as kv:
        kv.put_many({LOW: bytes(900_000), f"{LOW}2": bytes(900_000), HIGH: "v"})
    for cluster, name in (a, "a-20260101T031500Z"), (b, "b-20260101T031500Z"), (namesake, "a-20250101T031500Z"):
        deployment.save(cluster).rename(backups / f"{name}.fkvbackup")      # as the chart of 0.5 named them
    for name in "a", "other":
        (backups / f"{name}-20260102T031500Z.fkvbackup.partial").touch()

    def run_night(number):
        with ThreadPoolExecutor() as pool:
            jobs = list(pool.map(lambda cluster: run_job(cluster, backups, number), (a, b)))
        assert [(job.returncode, job.stderr) for job in jobs] == [(0, "")] * 2
        assert sum("saved nothing" in job.stdout for job in jobs) == 1
        return sorted(path.name[:8] for path in backups.glob("*.fkvbackup*")), list(backups.glob("*/shards.json"))

    files, (first,) = run_night(1)
    assert files == ["a-202501", "a-202601", "b-202601", "other-20"]
    files, sets = run_night(2)      # a Job removes only its own release's files, whose limit it has
    assert (len({"a-202601", "b-202601"} & set(files)), len(sets)) == (1, 2)
    for cluster in a, b:
        assert run_job(cluster, backups, "now").returncode == 0     # a manual Job is never skipped
    assert sorted(path.name[:8] for path in backups.glob("*.fkvbackup*")) == ["a-202501", "other-20"]
    assert not list(first.parent.glob("*"))

    _, high = restore_all(deployment, max(backups.glob("*/shards.json")).parent, "a2", "b2")
    assert deployment.run("get", HIGH, "--endpoints", high.endpoints).strip() == "v"


@pytest.mark.long
@pytest.mark.needs("rclone")
def test_the_chart_s_jobs_back_up_each_release_before_init(deployment, backups):
    clusters = [deployment.add(name) for name in "ab"]
    for cluster in clusters:
        cluster.start()
    for night in range(3):
        for cluster in clusters:
            cluster.leader().put("night", str(night))
            assert run_job(cluster, backups / "new prefix", night).returncode == 0
    assert sorted(name[0] for name in listing(backups / "new prefix")) == list("aabb")


@pytest.mark.long
@pytest.mark.needs("rclone")
@pytest.mark.parametrize("fault", ['printf x >> "$3"', "exit 7"])
def test_a_failed_upload_is_no_backup(deployment, backups, tmp_path, fault):
    a, b = deployment.start(a=1, b=1)
    faulty = tmp_path / "bin/rclone"
    faulty.parent.mkdir()
    script = f'{shutil.which("rclone")} "$@" || exit\nif [[ $1 = copyto && $2 = */b-* ]]; then FAULT; fi'
    faulty.write_text("#!/bin/bash\n" + script.replace("FAULT", fault.replace("$3", "${3#s3:}")))
    faulty.chmod(0o755)
    job = run_job(a, backups, 1, PATH=f"{faulty.parent}:{Path(sys.executable).parent}:{os.environ['PATH']}")
    assert (job.returncode, "shard b was not backed up" in job.stderr) == (1, True), job.stderr
    assert sorted(path.name for path in backups.glob("*/*")) == ["a.fkvbackup", "incomplete.json"]
    assert last_backups(a) > [0] == last_backups(b)


@pytest.mark.long
@pytest.mark.needs("rclone")
def test_backups_in_an_archival_storage_class_do_not_stop_the_removal_of_others(deployment, backups, tmp_path):
    (a,) = deployment.start(a=1)
    deployment.save(a).rename(backups / "a-20260101T031500Z.fkvbackup")
    assert run_job(a, backups, 1).returncode == 0
    (frozen,) = backups.glob("shards-*")
    refusing = tmp_path / "bin/rclone"
    refusing.parent.mkdir()
    is_frozen = f"$1 = cat && ($2 = *a-202601* || $2 = *{frozen.name}*)"
    refusing.write_text(f'#!/bin/bash\n[[ {is_frozen} ]] && exit 7\nexec {shutil.which("rclone")} "$@"\n')
    refusing.chmod(0o755)
    for night in 2, 3, 4:
        job = run_job(a, backups, night, PATH=f"{refusing.parent}:{Path(sys.executable).parent}:{os.environ['PATH']}")
        assert (job.returncode, "2 older backups cannot be read" in job.stderr) == (0, True), job.stderr
    assert (len(list(backups.glob("*/shards.json"))), any(frozen.iterdir())) == (3, True)


@pytest.mark.long
@pytest.mark.needs("rclone")
@pytest.mark.timeout(1800)
def test_the_chart_s_job_backs_up_with_the_previous_image(deployment, backups):
    (a,) = deployment.start(a=1)
    job = run_job(a, backups, 1, PYTHONPATH=str(checkouts.build(checkouts.PREVIOUS)))
    assert job.returncode == 0, job.stderr
    (file,) = backups.glob("*/a.fkvbackup")
    assert "intact" in deployment.run("snapshot", "status", file)


@pytest.mark.long
def test_the_backups_of_one_shard_keep_the_last_backup_from_before_a_split(deployment, backups):
    (a,) = deployment.start(a=1)
    deployment.run("snapshot", "save", "--directory", backups, "--keep", 1)
    (whole,) = backups.iterdir()
    deployment.split(a, deployment.add("d"))
    for _ in range(2):
        deployment.run("incr", LOW)
        deployment.run("snapshot", "save", "--directory", backups, "--keep", 1, "--shard", "a")
    assert (whole.exists(), len(list(backups.iterdir()))) == (True, 2)


@pytest.mark.long
def test_a_restored_shard_is_not_saved_as_if_it_had_all_keys(deployment, backups):
    a, _ = deployment.start(a=1, b=1)
    restored = deployment.restore(deployment.save(a), deployment.add("a2"))
    restored.start()
    save = "snapshot", "save", backups / "again", "--endpoints", restored.endpoints
    assert ("pass --shard" in deployment.refusal(*save), list(backups.iterdir())) == (True, [])
    deployment.run(*save, "--shard", "a2")
