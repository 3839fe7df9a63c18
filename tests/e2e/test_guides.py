"""The settings and commands of the guides, on a node with TLS and authentication."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.framework.clients import cli_environment, tls_files
from tests.framework.security import running_secure_cluster
from tests.redis.queues.packages import provide

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.real_start]
PROGRAMS = {
    "python": """
import os
from celery import Celery
from celery.contrib.testing.worker import start_worker
SETTINGS
@app.task(name="job")
def task():
    open("executed", "w").close()
with start_worker(app, perform_ping_check=False):
    task.delay().get(disable_sync_subtasks=False)
    assert app.control.ping(timeout=60, limit=1)
""",
    "javascript": """
const {Queue, Worker} = require("bullmq"), {readFileSync, writeFileSync} = require("fs");
const handle = async () => writeFileSync("executed", "");
SETTINGS
worker.on("completed", () => process.exit());
queue.add("job", {});
""",
    "ruby": """
SETTINGS
class Job
  include Sidekiq::Worker
  def perform = File.write("executed", "") && Process.kill("TERM", Process.pid)
end
Job.perform_async
""",
}
FILL_CACHE = """
import time
for number in range(40):
    cache.set(str(number), bytes(100_000))
while all(cache.get(str(number)) for number in range(40)):
    time.sleep(0.05)
assert any(cache.get(str(number)) == bytes(100_000) for number in range(40))
"""


def blocks(page, language):
    text = (Path(__file__).parents[2] / "docs" / page).read_text()
    return re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)


def code(page, language):
    return "".join(blocks(page, language))


@pytest.fixture
def shell(tmp_path):
    with running_secure_cluster(tmp_path, 1) as (node,):
        shutil.copy(*tls_files(node), tmp_path)
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        environment = os.environ | cli_environment(node) | {"PATH": path}

        def run(script, **more):
            script = re.sub(r'fastkv(:|", port: )9001', rf"127.0.0.1\g<1>{node.raft_port}", script)
            return subprocess.run(["bash", "-ec", script], cwd=tmp_path, env=environment | more).returncode == 0

        yield run


@pytest.mark.parametrize(
    ("language", "command", "packages"),
    [("python", "python app.py", "python"), ("javascript", "node app.cjs", "node"), ("ruby", "sidekiq -r ./a.rb", "")],
)
@pytest.mark.parametrize("db", [0, 1])
@pytest.mark.sample
def test_a_job_runs_with_the_guide_s_user_and_settings(shell, tmp_path, language, command, packages, db):
    program = PROGRAMS[language].replace("SETTINGS", code("job-queues.md", language))
    script = f"{code('job-queues.md', 'bash')}cat > {command.split()[-1]} <<'END'{program}END\ntimeout 120 {command}"
    script, count = re.subn(r"(--db |9001/|db: )0", rf"\g<1>{db}", script)
    assert count == 3
    assert shell(script, **(provide(packages) if packages else {}))
    assert (tmp_path / "executed").exists()


@pytest.mark.parametrize("module", ["django.core.cache", "plain"])
@pytest.mark.sample
def test_a_cache_evicts_with_the_guide_s_user_and_settings(shell, tmp_path, module):
    for name, block in zip(("settings.py", "plain.py"), blocks("cache.md", "python"), strict=True):
        (tmp_path / name).write_text(block)
    (tmp_path / "app.py").write_text(f"from {module} import cache{FILL_CACHE}")
    setup = code("cache.md", "bash").replace("1GiB", "1MiB")
    assert shell(f"{setup}timeout 120 python app.py", DJANGO_SETTINGS_MODULE="settings")


@pytest.mark.needs("rclone")
def test_a_backup_in_a_bucket_is_restored(shell, tmp_path):
    (tmp_path / "new-cluster.yaml").write_text("cluster: {name: new, data_dir: new}")
    assert shell(code("cache.md", "bash") + code("object-storage.md", "bash"), RCLONE_CONFIG_S3_TYPE="local")
    assert [path.suffix for path in (tmp_path / "backups").iterdir()] == [".fkvbackup"]
    assert shell("fastkv check new/node-1")
