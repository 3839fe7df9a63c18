"""Selecting the backups to remove."""

from fastkv.offline.retention import Stored, select_expired
from fastkv.storage.backup.backup_contents import Contents
from fastkv.storage.backup.lineage import Lineage


def stored(name: str, revision: int, clusters: str = "a", **kind: bool) -> Stored:
    backups = {cluster: Contents(Lineage(cluster, frozenset()), revision, revision) for cluster in clusters}
    return Stored(name, backups, **kind)


def night(number: int, clusters: str, *, is_complete: bool = False) -> Stored:
    return stored(f"shards-{number:02}", number, clusters, is_set=True, is_complete=is_complete)


def test_the_newest_backups_are_chosen_by_revision_and_not_by_time() -> None:
    ahead = [stored(f"a-2028010{day}", day) for day in (1, 2)]
    later = [stored(f"a-2026120{day}", 10 + day) for day in (1, 2, 3)]
    assert select_expired(later[-1], [*ahead, *later[:-1]], "a", 3) == ahead
    assert select_expired(later[-1], later[:-1], "a", 3) == []


def test_the_backup_just_created_is_kept() -> None:
    """With --stale it may be behind one that another node gave."""
    ahead, behind = stored("a-1", 20), stored("a-2", 10)
    assert select_expired(behind, [ahead], "a", 1) == [ahead]


def test_a_dead_shard_keeps_its_backups_and_the_others_do_not_pile_up() -> None:
    kept = [night(number, "ab", is_complete=True) for number in (1, 2)]
    for number in range(3, 30):
        newest = night(number, "a")
        expired = select_expired(newest, kept, "ab", 2)
        kept = [each for each in kept if each not in expired] + [newest]
    assert [each.name for each in kept] == ["shards-01", "shards-02", "shards-28", "shards-29"]
    assert select_expired(night(30, "ab", is_complete=True), kept, "ab", 2) == [kept[0], kept[2]]


def test_the_last_complete_set_is_kept_while_the_shards_fail_in_turn() -> None:
    older = [night(1, "ab", is_complete=True), night(2, "ab", is_complete=True), night(3, "a"), night(4, "b")]
    assert select_expired(night(5, "a"), older, "ab", 1) == [older[0], older[2]]


def test_a_set_that_is_dated_in_the_future_is_not_the_last_complete_one() -> None:
    ahead = stored("shards-99", 1, "ab", is_set=True, is_complete=True)
    older = [ahead, night(2, "ab", is_complete=True), night(3, "a"), night(4, "b")]
    assert select_expired(night(5, "a"), older, "ab", 1) == [ahead, older[2]]


def test_a_file_from_before_a_split_is_kept_until_the_new_shard_has_a_backup() -> None:
    before = stored("a-1", 1)
    assert select_expired(night(2, "a"), [before], "ad", 1) == []
    assert select_expired(night(2, "ad", is_complete=True), [before], "ad", 1) == [before]


def test_one_shard_s_files_never_replace_the_last_one_with_all_keys() -> None:
    whole = [stored("a-9", 1, is_complete=True), stored("a-2", 2, is_complete=True)]
    partial = stored("a-3", 3)
    assert select_expired(stored("a-4", 4), [*whole, partial], "a", 1) == [whole[0], partial]
