"""Continuous integration runs tests of every guarantee, and a case of every test file."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

TESTS = Path(__file__).parent
KILLED_LEADER = "common/test_failover.py::test_acknowledged_writes_survive_a_killed_leader"
NO_MAJORITY = "common/test_failover.py::test_without_a_majority_an_error_says_whether_the_write_may_be_applied"
GUARANTEES = {
    "An acknowledged write is on disk on a majority": [
        KILLED_LEADER,
        "faults/test_sync_order.py::test_every_promise_comes_after_the_sync_that_it_relies_on",
        "faults/test_power_loss.py::test_acknowledged_writes_survive_power_loss",
        "faults/test_crash_points.py::test_a_single_node_keeps_acknowledged_writes_at_every_crash_point",
    ],
    "Reads are linearizable": [
        "common/test_keys.py::test_a_write_is_immediately_visible_on_every_node_and_api",
        "faults/test_pauses.py::test_a_leader_that_was_paused_serves_nothing_stale",
        "sim/test_simulation.py::test_few_features_and_all",
    ],
    "A transaction is isolated": [
        "common/test_keys.py::test_a_transaction_is_isolated",
        "sim/test_simulation.py::test_few_features_and_all",
    ],
    "Keys do not expire early": [
        "common/test_keys.py::test_a_key_expires_but_not_early",
        "common/test_quotas.py::test_a_cache_evicts_what_no_node_reads_and_spares_leases_and_other_databases",
        "faults/test_expiry.py::test_stale_statuses_and_a_restart_of_all_nodes_shorten_no_ttl",
        "faults/test_clocks.py::test_wall_clock_jumps_change_nothing",
    ],
    "Absolute times follow the clocks of a majority": [
        "faults/test_clock_corrections.py::test_a_boot_with_a_wrong_clock_leaves_no_wrong_time",
    ],
    "A corrupt record is never served": [
        "storage/lmdb/test_checksums.py::test_no_flipped_bit_reaches_a_reader",
        "faults/test_self_repair.py::test_corruption_in_a_running_node_is_never_served",
    ],
    "An error says whether a write may have been applied": [NO_MAJORITY],
    "Another node dies": [
        KILLED_LEADER,
        "common/test_failover.py::test_an_election_is_only_a_pause_for_the_clients_of_other_nodes",
        "common/test_failover.py::test_a_killed_follower_is_shown_and_catches_up",
        "sim/test_lab_failover.py::test_an_election_is_only_a_pause",
    ],
    "The client's node dies": [
        "common/test_failover.py::test_a_rolling_restart_ends_no_login_and_fails_no_write_of_the_library",
        "redis/clients/test_libraries.py::test_clients_resume_and_lose_no_write",
        "redis/queues/test_own_node_loss.py::test_pop_recovery_returns_the_job_to_its_list",
        "api/etcd/test_patroni.py::test_bootstrap_switchover_and_failover",
    ],
    "A write is resent": [
        "client/test_exactly_once.py::test_a_write_whose_answer_was_lost_is_sent_again_and_done_once",
        "api/http/test_idempotency.py::test_a_retry_is_replayed_and_another_write_is_refused",
    ],
    "Unknown outcome": [NO_MAJORITY],
    "A transaction's step fails": ["common/test_differences.py::test_a_failed_step_undoes_the_others_except_in_redis"],
    "Notifications after reconnecting": [
        "common/test_failover.py::test_watches_miss_nothing_while_leaders_die_and_stall",
        "e2e/test_event_source.py::test_a_watcher_without_events_resumes_after_an_outage",
    ],
    "A scan's pages": [
        "api/http/test_historical_reads.py::test_a_scan_stays_at_its_revision",
        "api/redis/test_scans.py::test_a_scan_shows_every_matching_key_once",
        "api/etcd/test_ranges.py::test_pages_from_all_nodes_show_one_revision_while_writes_continue",
    ],
    "Locks of different APIs do not exclude each other": [
        "common/test_differences.py::test_a_lock_excludes_only_clients_of_its_api",
    ],
}
"""The tests of each bold statement and each table row of docs/guarantees.md."""
LONG_ONLY = {
    # These need the image, whose build compiles fastkv again.
    "deploy/helm/test_lifecycle.py",
    "deploy/test_docker.py",
    "deploy/test_docker_doc.py",
    "deploy/test_docker_operations.py",
    "deploy/test_docker_postgres.py",
    "deploy/test_engine.py",
    "deploy/test_three_machines.py",
    "e2e/test_bounded_memory.py",       # each case writes gigabytes
}


def test_every_guarantee_names_its_tests():
    page = re.sub(r"\[(.+?)\]\(.+?\)", r"\1", (TESTS.parent / "docs/guarantees.md").read_text())
    stated = re.findall(r"\*\*(.+?)\.?\*\*", page) + re.findall(r"^\| ([^|]+) \|", page, re.MULTILINE)
    assert set(stated) == {guarantee for guarantee, tests in GUARANTEES.items() if tests}


@pytest.mark.integration
def test_ci_runs_the_tests_of_the_guarantees_and_a_case_of_every_file():
    command = [sys.executable, "-m", "pytest", "-q", "--collect-only", "--tier=short", "--tier=integration"]
    listing = subprocess.run(command, cwd=TESTS.parent, stdout=subprocess.PIPE, text=True, check=True).stdout
    selected = set(re.findall(r"^tests/(\S+?::\w+)", listing, re.MULTILINE))
    assert not {test for tests in GUARANTEES.values() for test in tests} - selected
    files = {str(path.relative_to(TESTS)) for path in TESTS.rglob("test_*.py")}
    assert files - {test.partition("::")[0] for test in selected} == LONG_ONLY, "mark a cheap case with `sample`"
