"""Users, roles and permissions: the auth document, its changes, and its storage in the state."""

import pytest

from fastkv._core.codes import Kind
from fastkv._core.key_set import KeySet
from fastkv._core.log.as_user import user_id_of
from fastkv.kv.auth import (
    ADMIN,
    ALL_CHANNELS,
    ALL_KEYS,
    AuthChangeRefusedError,
    AuthDocument,
    Role,
    User,
    apply_change,
    parse_key_range,
)
from tests.kv.machine import Harness, keys_of, put
from tests.reference.state_machine import State

FOUNDED = apply_change(AuthDocument(), {"set": "user", "name": "root", "roles": [ADMIN], "password": "$argon2id$x"})


def rules(base: int, document: bytes) -> tuple[int, bytes]:
    return Kind.ENTRY_RULES, base.to_bytes(8, "little") + document


def test_the_first_of_two_concurrent_changes_wins_and_survives_a_restart() -> None:
    machine, reference = Harness(), State()
    entries = [rules(0, b"first"), rules(0, b"too late"), put(b"k"), rules(1, b"second")]
    assert machine.apply(*entries) == reference.apply(entries)
    machine.checkpoint()
    again = Harness(machine.disk)
    for each in (machine, again):
        assert (each.machine.table.auth.version, each.machine.table.auth.document) == (2, b"second")
        assert each.machine.state_hash == reference.state_hash
    assert again.apply(rules(2, b"third")) == reference.apply([rules(2, b"third")])
    assert again.machine.state_hash == reference.state_hash


def test_permissions_are_the_union_of_all_roles() -> None:
    access = apply_change(FOUNDED, {"set": "role", "name": "app", "read": ["app/*", "shared"], "write": ["app/*"]})
    access = apply_change(access, {"set": "role", "name": "watch", "rights": ["status"]})
    access = apply_change(access, {"set": "user", "name": "bob", "roles": ["app", "watch"]})
    access = AuthDocument.decode(access.encode())
    assert access.effective_role("bob") == Role(
        ((b"app/", b"app0"), (b"shared", b"shared\0")), ((b"app/", b"app0"),), frozenset({"status"})
    )
    assert access.effective_role("root").reads == (ALL_KEYS, ALL_CHANNELS)
    assert access.effective_role("stranger") == Role()
    assert access.describe()["roles"]["app"]["read"] == ["app/*", "shared"]
    access = apply_change(access, {"remove": "role", "name": "app"})
    assert access.effective_role("bob").reads == ()


def test_a_key_may_be_any_bytes() -> None:
    access = apply_change(FOUNDED, {"set": "role", "name": "odd", "read": ["\udcff*", "ü"]})
    assert AuthDocument.decode(access.encode()).roles["odd"].reads == ((b"\xff", b""), parse_key_range("ü"))


def test_tokens_are_removed_with_their_user() -> None:
    token = {"set": "token", "name": "t1", "user": "bob", "sha256": "0" * 64}
    access = apply_change(apply_change(FOUNDED, {"set": "user", "name": "bob"}), token)
    assert access.tokens["t1"].user == "bob"
    assert apply_change(access, {"remove": "user", "name": "bob"}).tokens == {}


@pytest.mark.parametrize(
    ("asked", "says"),
    [
        ({"set": "user", "name": "root", "roles": []}, "at least one user must keep the admin role"),
        ({"remove": "user", "name": "root"}, "at least one user must keep the admin role"),
        ({"remove": "user", "name": "bob"}, "user bob not found"),
        ({"set": "user", "name": "bob", "roles": ["app"]}, "role app not found"),
        ({"set": "token", "name": "b b"}, '"name" must be 1 to 64 letters'),
        *(({"set": "user", "name": name}, "printable text") for name in ("", " b", "b\0b", "b\nb")),
        ({"set": "role", "name": ADMIN}, "admin role cannot be changed"),
        ({"set": "role", "name": "app", "rights": ["everything"]}, '"rights" may only contain'),
        ({"set": "token", "name": "t1", "user": "bob", "sha256": "0" * 64}, "user bob not found"),
        ({"set": "token", "name": "t1", "user": "root", "sha256": "secret"}, "SHA-256"),
        ({"set": "everything", "name": "x"}, 'exactly one of "set" and "remove" is required'),
        ({"add": "password", "name": "bob", "password": "x"}, "user bob not found"),
        ({"add": "password", "name": "root"}, '"password" is required'),
        ({"add": "user", "name": "root", "password": "x"}, '"add" must be "password"'),
        ({"add": "password", "set": "user", "name": "root", "password": "x"}, "cannot be combined"),
        ({"remove": "password", "name": "root", "password": "x"}, "password not found"),
        ({"changes": ["x"]}, "must be a list of objects"),
        ({"name": "x"}, 'exactly one of "set" and "remove" is required'),
    ],
)
def test_invalid_changes_are_rejected(asked: dict[str, object], says: str) -> None:
    with pytest.raises((ValueError, AuthChangeRefusedError), match=says):
        apply_change(FOUNDED, asked)


@pytest.mark.parametrize("kind", ["user", "role"])
def test_a_name_may_be_long(kind: str) -> None:
    for name in "é" * 128, "x" * 100_000:
        assert name in apply_change(FOUNDED, {"set": kind, "name": name}).describe()[kind + "s"]


def test_the_first_user_need_not_be_an_administrator_only_if_there_is_none() -> None:
    assert apply_change(AuthDocument(), {"set": "user", "name": "bob"}).users == {"bob": User()}


@pytest.mark.parametrize("reverse", [False, True])
def test_a_cursor_cannot_escape_the_requested_range(reverse: bool) -> None:
    """The range is what a caller's rights are held against, and anybody can write a cursor."""
    machine = Harness()
    machine.fill(b"a", b"m1", b"m2", b"m3", b"z")
    whole = machine.scan(max_items=1, reverse=reverse)
    assert whole.cursor
    page = machine.scan(start=b"m2", end=b"m3", cursor=whole.cursor, reverse=reverse)
    assert keys_of(page) == [b"m2"]


def test_passwords_are_added_and_removed_one_at_a_time() -> None:
    def passwords_after(*changes: dict[str, str]) -> tuple[str, ...]:
        access = apply_change(FOUNDED, {"changes": [{"name": "root", **change} for change in changes]})
        return AuthDocument.decode(access.encode()).users["root"].passwords

    added = {"add": "password", "password": "new"}
    assert passwords_after(added, added, {"set": "user"}) == ("$argon2id$x", "new")
    assert passwords_after(added, {"remove": "password", "password": "$argon2id$x"}) == ("new",)
    assert passwords_after(added, {"set": "user", "password": "only"}) == ("only",)
    assert passwords_after(added, {"remove": "passwords"}) == ()


def test_the_state_machine_finds_the_keys_of_a_user_in_the_document() -> None:
    access = apply_change(FOUNDED, {"set": "role", "name": "a", "read": ["\udcff*", {"keys": "k", "db": 3}]})
    access = apply_change(access, {"set": "role", "name": "b", "write": ["w*", {"channels": "news"}]})
    access = apply_change(access, {"set": "user", "name": "bob", "roles": ["a", "b"]})
    machine = Harness()
    explicit = apply_change(access.with_explicit_channels(), {"set": "role", "name": "a", "read": ["*"]})
    for version, document in enumerate([access, explicit, apply_change(access, {"remove": "role", "name": "a"})]):
        machine.apply(rules(version, document.encode()))
        for name in "root", "bob", "stranger":
            role = document.with_explicit_channels().effective_role(name)
            *found, _ = machine.machine.table.auth.permissions_of(user_id_of(name))
            assert [each.internal_ranges for each in found] == [
                KeySet(ranges).internal_ranges for ranges in (role.reads, role.writes)
            ]


def role_with(*reads: object) -> AuthDocument:
    return apply_change(AuthDocument(), {"set": "role", "name": "r", "read": list(reads)})


def test_a_range_can_name_a_database() -> None:
    reads = ["a", {"keys": "b/*", "db": 254}, {"keys": "*", "db": 0}, "*"]
    access = role_with(*reads)
    assert access.roles["r"].reads == ((b"a", b"a\0"), (b"b/", b"b0", 254), (b"", b"", 0), ALL_KEYS)
    assert AuthDocument.decode(access.encode()) == access
    assert access.describe()["roles"]["r"]["read"] == reads


def test_a_document_without_databases_keeps_its_encoding() -> None:
    access = role_with("*", {"keys": "b/*", "db": 0})
    roles = b'{"r":{"reads":[["",""],["b/","b0"]],"writes":[],"rights":[]}}'
    assert access.encode() == b'{"users":{},"roles":%b,"tokens":{}}' % roles


@pytest.mark.parametrize(
    "item",
    [
        *({"keys": "*", "db": db} for db in (-1, 255, True, "1", None)),
        {"keys": "*"},
        {"keys": 1, "db": 1},
        {"keys": "*", "db": 1, "more": 1},
        pytest.param("k" * 65_001, id="long"),
    ],
)
def test_an_invalid_range_is_rejected(item: object) -> None:
    with pytest.raises(ValueError, match=r"invalid|must be a list"):
        role_with(item)
