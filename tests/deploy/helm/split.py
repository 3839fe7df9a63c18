"""Two releases become shards, and one splits while a client writes. test_lifecycle.py runs the guide's commands."""

import json
import re
import sys
from concurrent.futures import ThreadPoolExecutor

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.deploy.compose import ROOT
from tests.deploy.helm.lifecycle import VALUES
from tests.deploy.helm.machine import IPV4, S3_KEYS, WITHIN_S, booted, rclone, sh, start_s3
from tests.framework.cluster import eventually


def shards():
    rows = json.loads(sh("kubectl exec b-0 -c fastkv -- fastkv shard status --json --timeout 60"))["shards"]
    return [(row["name"], row["state"], row["keys"], *row["problems"]) for row in rows]


def run():
    section = (ROOT / "docs/scale-out.md").read_text().partition("## Kubernetes")[2]
    install, begin, finish = re.findall(r"```bash\n(.*?)```", section, re.DOTALL)[:3]
    start_s3()
    sh("kubectl create secret generic s3" + "".join(f" --from-literal={k}={v}" for k, v in S3_KEYS.items()))
    patient = {**VALUES["config"], "limits": {"request_timeout_ms": 50_000}}      # nine pods share a busy machine
    values = {**VALUES, "auth": {}, "shards": {"group": "shop"}, "config": patient}
    sh(f"ln -s {ROOT}/deploy; cat > values.yaml", json.dumps(values))
    sh(install)

    def split():
        sh(begin)
        (saved,) = sh(rclone("lsf :s3:backups/nightly")).split()
        assert sh(rclone(f"lsf :s3:backups/nightly/{saved}")).split() == ["a.fkvbackup", "b.fkvbackup", "shards.json"]
        sh(f"BACKUP=backups/nightly/{saved}a.fkvbackup\n{finish}")

    password = sh("kubectl get secret shop-admin -o jsonpath={.data.password} | base64 -d")
    login = {"username": "admin", "password": password, "ssl": True, "ssl_ca_certs": "certs/ca.crt"}
    client = redis.RedisCluster("a.kv.svc", 7000, socket_timeout=60, retry=Retry(NoBackoff(), 0), **login)
    with ThreadPoolExecutor() as pool:
        count, done = 0, pool.submit(split)
        while not done.done():
            assert list(map(client.incr, "abc")) == [count := count + 1] * 3
        done.result()
    eventually(lambda: shards() == [(name, "serving", 1) for name in "adb"], within_s=WITHIN_S, what="the sweeps")
    assert list(map(client.incr, "abc")) == [count + 1] * 3


if __name__ == "__main__":
    with booted(sys.argv[1], IPV4):
        run()
