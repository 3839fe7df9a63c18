"""A one-node Kubernetes whose API server stores its data in fastkv, with DNS and an S3 server. Needs the sandbox."""

import json
import os
import shutil
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from tests.api.etcd.kubernetes import Kubernetes, program
from tests.framework.cluster import eventually


class Network(NamedTuple):
    address: str
    pods: str
    services: str


IPV4 = Network("10.99.0.1", "10.88.0.0/16", "10.0.0.0/24")
IPV6 = Network("fd00:99::1", "fd00:88::/64", "fd00:10::/112")
PAUSE_IMAGE = "localhost/pause:test"
S3 = f"http://{IPV4.address}:8333"
S3_KEYS = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test-secret"}
WITHIN_S = 300


def sh(script, text=None):
    """Run shell commands, and return their output."""
    print(f"$ {script}", flush=True)
    return subprocess.run(["bash", "-ec", script], input=text, stdout=subprocess.PIPE, text=True, check=True).stdout


def succeeds(script):
    return subprocess.run(["bash", "-ec", f"sleep 1; {script}"], capture_output=True, check=False).returncode == 0


def start(name, *command, **environment):
    with open(f"{name}.log", "ab") as log:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=os.environ | environment)


@contextmanager
def booted(images, network):
    """Start Kubernetes in the working directory, and point kubectl and helm to it. Print the logs after a failure."""
    assert os.getppid() == 1, "this changes the network and the mounts: use run_in_sandbox"
    try:
        _boot(images, network)
        yield
    except Exception:
        subprocess.run("kubectl get pods,events | tail -n 60; tail -n 8 ./*.log pods/*/*/*", shell=True, check=False)
        raise


def _boot(images, network):
    here = Path.cwd()
    _create_network(network.address)
    _start_containerd(here, images, network.pods)
    start("store", sys.executable, "-m", "fastkv", "serve", "--etcd-port=2379", "--data-dir=store")
    eventually(lambda: succeeds("curl --fail http://127.0.0.1:8081/readyz"), within_s=WITHIN_S, what="the store")
    (here / "control").mkdir()
    control = Kubernetes(here / "control")
    control.start_apiserver(
        ["http://127.0.0.1:2379"], f"--advertise-address={network.address}",
        f"--service-cluster-ip-range={network.services}",
    )  # fmt: skip
    control.start_controller_manager("--leader-elect=false")
    os.environ["KUBECONFIG"] = str(control.kubeconfig)
    access = f"--kubeconfig={control.kubeconfig}"
    control.start_scheduler()
    _start_kubelet(here, access, network.address)
    start("proxy", program("kube-proxy"), access, f"--cluster-cidr={network.pods}", "--conntrack-max-per-core=0")
    Path("Corefile").write_text(
        f".:53 {{\nbind {network.address}\nkubernetes cluster.local {{\nkubeconfig {control.kubeconfig} test\n}}\n}}\n"
    )
    start("dns", "coredns")
    _create_volumes(here)
    ready = "kubectl wait --for=condition=Ready node/machine --timeout=10s"
    eventually(lambda: succeeds(ready), within_s=WITHIN_S, what="the kubelet")
    sh("kubectl create namespace kv && kubectl config set-context --current --namespace kv")


def rclone(arguments):
    """Return an rclone command, in which `:s3:` is this machine's server."""
    key, secret = S3_KEYS.values()
    login = f"--s3-access-key-id {key} --s3-secret-access-key {secret}"
    return f"rclone --config /dev/null --s3-provider Other --s3-endpoint {S3} {login} {arguments}"


def _create_network(address):
    Path("resolv.conf").write_text(f"nameserver {address}\nsearch cluster.local\noptions ndots:5\n")
    Path("hosts").write_text(f"127.0.0.1 localhost\n{address} machine\n")
    is_ipv6 = ":" in address
    if is_ipv6:     # addresses are unusable during duplicate address detection
        Path("/proc/sys/net/ipv6/conf/default/accept_dad").write_text("0")
    sh(f"""hostname machine
        ip link set lo up
        ip link add uplink up type veth peer name nowhere
        ip link set nowhere up
        ip address add {address}/{64 if is_ipv6 else 24} dev uplink
        ip -{6 if is_ipv6 else 4} route add default dev uplink
        mount --bind resolv.conf /etc/resolv.conf
        mount --bind hosts /etc/hosts""")


def _start_containerd(here, images, pods):
    ipam = {"type": "host-local", "subnet": pods}
    bridge = {"type": "bridge", "bridge": "pods", "isDefaultGateway": True, "hairpinMode": True, "ipam": ipam}
    Path("cni").mkdir()
    Path("cni/pods.conflist").write_text(json.dumps({"cniVersion": "0.4.0", "name": "pods", "plugins": [bridge]}))
    Path("containerd.toml").write_text(f"""
        version = 2
        root = "{here}/containerd"
        disabled_plugins = ["io.containerd.internal.v1.opt"]
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "{PAUSE_IMAGE}"
        restrict_oom_score_adj = true
        disable_apparmor = true
        [plugins."io.containerd.grpc.v1.cri".cni]
        bin_dir = "{Path(shutil.which("cnitool")).resolve().parents[1]}/lib/cni"
        conf_dir = "{here}/cni"
    """)
    start("containerd", "containerd", "--config=containerd.toml")
    eventually(lambda: succeeds("ctr version"), within_s=WITHIN_S, what="containerd")
    sh(f"ctr --namespace k8s.io images import {images}")


def _start_kubelet(here, access, address):
    Path("kubelet.json").write_text(json.dumps({
        "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        "clusterDNS": [address], "clusterDomain": "cluster.local", "resolvConf": "",
        "cgroupsPerQOS": False, "enforceNodeAllocatable": [], "failSwapOn": False, "oomScoreAdj": 0,
        "evictionHard": {"memory.available": "1Mi"}, "imageGCHighThresholdPercent": 100,
        "volumePluginDir": str(here / "plugins"), "podLogsDir": str(here / "pods"),
    }))  # fmt: skip
    start(
        "kubelet", program("kubelet"), access, "--config=kubelet.json", f"--root-dir={here}/kubelet",
        f"--node-ip={address}", "--node-labels=topology.kubernetes.io/zone=a",
    )  # fmt: skip


def _create_volumes(here):
    anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    volumes = []
    for number in range(11):
        path = here / "volumes" / f"volume-{number}"
        path.mkdir(parents=True)
        spec = {
            "capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": str(path)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}},
        }  # fmt: skip
        volumes.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": path.name}, "spec": spec})
    sh("kubectl create -f -", json.dumps({"apiVersion": "v1", "kind": "List", "items": volumes}))


def start_s3():
    Path("s3").mkdir()
    start(
        "s3", "weed", "-logtostderr", "server", "-dir=s3", f"-ip={IPV4.address}", "-s3", "-master.telemetry=false",
        "-master.volumeSizeLimitMB=64", "-volume.max=50", **S3_KEYS,
    )  # fmt: skip
    eventually(lambda: succeeds(rclone("mkdir :s3:backups")), within_s=WITHIN_S, what="the S3 server")
