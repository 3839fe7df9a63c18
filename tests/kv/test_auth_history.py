"""Shards merge their users: all end with the same, and what was removed stays removed."""

import random
from itertools import count, permutations

import pytest

from fastkv.kv.auth import AuthChangeRefusedError, AuthDocument, User, apply_change
from fastkv.kv.auth_history import Stamp, begin_history, has_history, merge, record_change

DEPLOYMENT = "shop"
CLOCK = count(1)


def plain(*names):
    document = AuthDocument()
    for name in names:
        document = apply_change(document, {"set": "user", "name": name})
    return document.encode()


def changed(document, writer, time_ms=None, **request):
    after = apply_change(AuthDocument.decode(document), request).encode()
    return record_change(document, after, DEPLOYMENT, Stamp(next(CLOCK) if time_ms is None else time_ms, writer))


def merged(one, other):
    result = merge(one, other, DEPLOYMENT, prefer_theirs=False)
    assert result == merge(other, one, DEPLOYMENT, prefer_theirs=False)
    return result


def users(document):
    return dict(AuthDocument.decode(document).users)


@pytest.fixture(params=["older than the history", "created in it"])
def base(request):
    if request.param == "created in it":
        return changed(plain("admin"), "a", set="user", name="bob")
    return begin_history(plain("admin", "bob"), DEPLOYMENT)


def test_a_backup_neither_returns_a_removed_user_nor_drops_a_new_one(base):
    running = changed(changed(base, "a", remove="user", name="bob"), "a", set="user", name="carol")
    assert merged(base, running) == running
    restored = changed(base, "a2", set="user", name="dave")
    assert users(merged(restored, running)).keys() == {"admin", "carol", "dave"}


def test_a_removal_wins_over_a_later_update_and_takes_new_tokens_along(base):
    removed = changed(base, "b", remove="user", name="bob")
    updated = changed(base, "a", set="user", name="bob", password="new")
    updated = changed(updated, "a", set="token", name="t", user="bob", sha256="0" * 64)
    result = AuthDocument.decode(merged(removed, updated))
    assert (result.users.keys(), result.tokens) == ({"admin"}, {})


def test_a_user_can_be_created_again(base):
    removed = changed(base, "b", remove="user", name="bob")
    again = changed(removed, "a", set="user", name="bob", password="new")
    assert [users(merged(again, old))["bob"].passwords for old in (base, removed)] == [("new",), ("new",)]


def test_the_later_update_wins_even_after_a_clock_went_back(base):
    ahead = changed(base, "a", 10**12, set="user", name="bob", password="1")
    later = changed(ahead, "b", 5, set="user", name="bob", password="2")
    concurrent = changed(base, "c", 10**11, set="user", name="bob", password="3")
    assert users(merged(merged(ahead, concurrent), later))["bob"].passwords == ("2",)


def test_a_document_without_this_history_is_older(base):
    foreign = begin_history(plain("eve"), "another")
    assert not has_history(foreign, DEPLOYMENT)
    for old in plain("eve"), foreign, b"":
        assert merge(base, old, DEPLOYMENT, prefer_theirs=True) == merged(old, base) == base
    assert [merge(plain("x"), plain("y"), DEPLOYMENT, prefer_theirs=each) for each in (False, True)] == [
        plain("x"), plain("y"),
    ]  # fmt: skip


def test_a_history_that_began_on_an_old_backup_yields_to_the_original():
    demotion = {"set": "user", "name": "eve", "password": "new"}
    original = begin_history(apply_change(AuthDocument.decode(plain("eve", "carol")), demotion).encode(), DEPLOYMENT)
    restored = changed(begin_history(plain("eve", "gone"), DEPLOYMENT, from_backup=True), "a2", set="user", name="dave")
    result = merged(original, restored)
    assert {name: user.passwords for name, user in users(result).items()} == {"eve": ("new",), "carol": (), "dave": ()}
    assert merged(result, restored) == merged(result, original) == result


def test_the_passwords_of_a_user_are_merged_with_it(base):
    one = changed(base, "a", set="user", name="bob", password="old")
    both = changed(one, "b", add="password", name="bob", password="new")
    assert users(merged(one, both))["bob"].passwords == ("old", "new")
    rotated = changed(both, "a", remove="password", name="bob", password="old")
    assert [users(merged(rotated, older))["bob"].passwords for older in (one, both)] == [("new",), ("new",)]


def test_a_removed_password_stays_removed_after_any_later_change_of_its_user(base):
    old = changed(base, "a", set="user", name="bob", password="old")
    both = changed(old, "a", add="password", name="bob", password="2")
    for revocation, kept in [
        ({"remove": "password", "password": "old"}, ("2",)),
        ({"remove": "passwords"}, ()),
        ({"set": "user", "password": "new"}, ("new",)),
    ]:
        revoked = changed(both, "a", name="bob", **revocation)
        promoted = changed(both, "b", set="user", name="bob", roles=["admin"])
        assert users(merged(revoked, promoted))["bob"] == User(kept, ("admin",))
        added = changed(both, "b", add="password", name="bob", password="3")
        assert users(merged(revoked, added))["bob"].passwords == (*kept, "3")


def test_a_password_that_is_set_replaces_those_that_were_added_earlier_elsewhere(base):
    old = changed(base, "a", set="user", name="bob", password="old")
    added = changed(old, "a", add="password", name="bob", password="leaked")
    assert users(merged(added, changed(old, "b", set="user", name="bob", password="new")))["bob"].passwords == ("new",)


def test_a_user_that_two_shards_have_created_keeps_no_replaced_password(base):
    one, other = (changed(base, writer, set="user", name="eve", password=f"old of {writer}") for writer in "ab")
    replaced = changed(one, "a", set="user", name="eve", password="new")
    promoted = changed(other, "b", set="user", name="eve", roles=["admin"])
    assert users(merged(replaced, promoted))["eve"] == User(("new",), ("admin",))


def test_a_change_on_an_old_backup_does_not_return_its_password():
    def with_password(password):
        return AuthDocument({"eve": User((password,))}).encode()

    restored = begin_history(with_password("old"), DEPLOYMENT, from_backup=True)
    promoted = changed(restored, "a2", set="user", name="eve", roles=["admin"])
    assert users(merged(begin_history(with_password("new"), DEPLOYMENT), promoted))["eve"] == User(("new",), ("admin",))


def test_revoked_roles_and_permissions_stay_revoked(base):
    granted = changed(base, "a", changes=[
        {"set": "role", "name": "app", "read": ["a/*", "secret/*"], "rights": ["backup"]},
        {"set": "role", "name": "ops"},
        {"set": "user", "name": "bob", "roles": ["app"]},
    ])  # fmt: skip
    revoked = changed(granted, "a", changes=[
        {"set": "role", "name": "app", "read": ["a/*"]}, {"set": "user", "name": "bob", "roles": []},
    ])  # fmt: skip
    extended = changed(granted, "b", changes=[
        {"set": "role", "name": "app", "read": ["a/*", "secret/*", "b/*"], "rights": ["backup", "log"]},
        {"set": "user", "name": "bob", "roles": ["app", "ops"]},
    ])  # fmt: skip
    result = AuthDocument.decode(merged(revoked, extended)).describe()
    assert result["roles"]["app"] == {"read": ["a/*", "b/*"], "write": [], "rights": ["log"]}
    assert result["users"]["bob"]["roles"] == ["ops"]
    again = changed(merged(revoked, extended), "a", set="user", name="bob", roles=["app"])
    assert [users(merged(again, old))["bob"].roles for old in (granted, revoked, extended)] == [("app",)] * 3


@pytest.mark.parametrize("seed", range(20))
def test_shards_converge_and_no_removed_password_returns(seed):
    rng = random.Random(seed)
    shards = dict.fromkeys("abc", begin_history(AuthDocument({"bob": User(("first",))}).encode(), DEPLOYMENT))
    removed = {shard: set() for shard in shards}
    for step in range(60):
        shard, other = rng.sample("abc", 2)
        before = users(shards[shard])["bob"].passwords
        request = rng.choice([
            {"add": "password", "password": str(step)}, {"set": "user", "password": str(step)},
            {"set": "user", "roles": ["admin"]},
            *({"remove": "password", "password": each} for each in before[:1]), None, None, None,
        ])  # fmt: skip
        if request is None:
            shards[shard] = merged(shards[shard], shards[other])
            removed[shard] |= removed[other]
        else:
            shards[shard] = changed(shards[shard], shard, rng.randrange(1000), name="bob", **request)
            removed[shard] |= set(before) - set(users(shards[shard])["bob"].passwords)
        assert removed[shard].isdisjoint(users(shards[shard])["bob"].passwords)
    for one, other in [*permutations("abc", 2)] * 2:
        shards[one] = merged(shards[one], shards[other])
    assert len(set(shards.values())) == 1


def test_removed_tokens_leave_nothing_behind(base):
    document = first = changed(base, "a", 10**12, set="user", name="bob", password="1")
    for number in range(100):
        document = changed(document, "a", set="token", name=f"t{number}", user="bob", sha256="0" * 64)
        document = changed(document, "a", remove="token", name=f"t{number}")
    assert len(document) == len(first)


@pytest.mark.parametrize("document", [b"[]", b"{}", b'{"users":{},"roles":{},"tokens":{},"history":1}', b"{"])
def test_an_invalid_document_is_refused(document):
    with pytest.raises(ValueError):  # noqa: PT011
        merge(b"", document, DEPLOYMENT, prefer_theirs=True)


@pytest.mark.parametrize("seed", range(20))
def test_shards_converge_and_no_removed_user_returns(seed):
    rng, names = random.Random(seed), ["u1", "u2", "u3"]
    shards = dict.fromkeys("abc", begin_history(plain(*names), DEPLOYMENT))
    backups, writers, removed = list(shards.values()), dict(zip("abc", "abc", strict=True)), set()
    for step in range(60):
        shard, name, action = rng.choice("abc"), rng.choice(names), rng.random()
        if action < 0.3:
            shards[shard] = merged(shards[shard], shards[rng.choice("abc")])
        elif action < 0.4:      # the shard is lost, and a restored one joins the others
            shards[shard], writers[shard] = merged(rng.choice(backups), shards[shard]), f"{shard}{step}"
        elif action < 0.55:
            names.append(f"new{step}")
            shards[shard] = changed(shards[shard], writers[shard], set="user", name=names[-1])
        elif name in users(shards[shard]):
            request = {"remove": "user"} if action < 0.7 else {"set": "user", "password": str(step)}
            shards[shard] = changed(shards[shard], writers[shard], rng.randrange(1000), name=name, **request)
            removed |= {name} if action < 0.7 else set()
        backups.append(shards[shard])
    for one, other in [*permutations("abc", 2)] * 2:
        shards[one] = merged(shards[one], shards[other])
    assert len(set(shards.values())) == 1
    assert users(shards["a"]).keys() == set(names) - removed


def test_the_history_does_not_change_what_a_change_may_do(base):
    with pytest.raises(AuthChangeRefusedError, match="not found"):
        changed(base, "a", remove="user", name="history")
    assert "a/b" in users(merged(base, changed(base, "a", set="user", name="a/b")))


@pytest.mark.parametrize(
    ("before", "first", "later", "expected"),
    [
        ([], ["-get"], [], ["+@all -get"]),
        (["-get"], ["-set"], ["-get"], ["+@all -set"]),
        (["-get"], ["-set"], ["-del"], ["+@all -set", "+@all -del"]),
        (["-get"], [], ["-get"], []),
    ],
)
def test_a_later_change_of_a_role_does_not_undo_its_command_rules(base, before, first, later, expected):
    base = changed(base, "a", set="role", name="r", commands=before)
    one = changed(base, "a", set="role", name="r", commands=first)
    other = changed(base, "b", set="role", name="r", commands=later, read=["k"])
    result = merged(one, other)
    role = AuthDocument.decode(result).roles["r"]
    assert (list(role.commands), len(role.reads)) == (expected, 1)
    assert merged(result, one) == merged(result, other) == result
