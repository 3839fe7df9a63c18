"""A first start is announced, and is refused if existing data lies nearby."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from fastkv.config import load_config
from fastkv.errors import DataElsewhere
from fastkv.offline.bootstrap_check import check_first_start
from fastkv.storage.directory import DataDirectory
from tests.cli.processes import CLOSED_TO_ROOT

THREE = "cluster: {name: shop, nodes: {node-1: 'localhost:9001', node-2: 'localhost:9002', node-3: 'localhost:9003'}}"


def found(path: Path, cluster: str, node_id: str) -> None:
    DataDirectory.open(path, cluster=cluster, node_id=node_id).close()


def look(data_dir: Path, node_id: str, text: str = "", **flags: str) -> str:
    file = None
    if text:
        file = data_dir.parent / "c.yaml"
        file.write_text(text)
    return check_first_start(load_config(file, {}, {"data_dir": data_dir, "node_id": node_id, **flags}))


def test_only_a_first_start_is_announced(tmp_path: Path) -> None:
    data = tmp_path / "data"
    assert look(data, "node-1").endswith(f"in {data}/node-1 yet: node-1 bootstraps cluster 'fastkv' alone")
    assert look(data, "node-2", THREE).endswith("node-2 bootstraps cluster 'shop' with node-1, node-3")
    assert "is waiting to be added" in look(data, "node-4", join="true")
    found(data / "node-1", "fastkv", "node-1")
    assert look(data, "node-1") == ""


def test_the_node_directory_is_not_mistaken_for_its_parent(tmp_path: Path) -> None:
    found(tmp_path / "data" / "node-1", "fastkv", "node-1")
    with pytest.raises(DataElsewhere, match=f"already contains the data of node-1.* directory to {tmp_path}/data$"):
        look(tmp_path / "data" / "node-1", "node-1")
    with pytest.raises(DataElsewhere, match=f"but {tmp_path}/data/node-1 has the data of node-1.* to {tmp_path}/data$"):
        look(tmp_path, "node-1")


def test_no_cluster_is_bootstrapped_next_to_an_existing_one(tmp_path: Path) -> None:
    found(tmp_path / "node-1", "shop", "node-1")
    with pytest.raises(DataElsewhere, match="next to the data of node-1 of cluster 'shop'"):
        look(tmp_path, "node-2")
    renamed = THREE.replace("node-", "kv-")
    with pytest.raises(DataElsewhere, match="next to the data of node-1"):
        look(tmp_path, "kv-1", renamed)
    assert look(tmp_path, "node-2", THREE), "the others of one machine find each other's data"
    assert look(tmp_path, "kv-1", renamed.replace("shop", "books")), "another cluster's data is none of its business"
    assert look(tmp_path, "node-4", join="true")


def test_an_unreadable_sibling_directory_is_not_treated_as_data(tmp_path: Path) -> None:
    (tmp_path / "lost+found").mkdir(mode=0)
    script = f"""
import pathlib
from fastkv.config import load_config
from fastkv.offline.bootstrap_check import check_first_start
print(check_first_start(load_config(None, {{}}, {{"data_dir": {str(tmp_path)!r}}})))
"""
    command = [*(CLOSED_TO_ROOT if os.geteuid() == 0 else ()), sys.executable, "-c", script]
    assert "bootstraps cluster" in subprocess.run(command, capture_output=True, text=True, check=True).stdout


def test_existing_data_is_used_wherever_it_is(tmp_path: Path) -> None:
    for path in (tmp_path / "node-1", tmp_path / "node-1" / "node-1", tmp_path / "other"):
        found(path, "fastkv", "node-1")
    assert look(tmp_path, "node-1") == ""
    assert look(tmp_path / "node-1", "node-1") == ""
