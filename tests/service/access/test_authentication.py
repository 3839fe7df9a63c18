"""Who asks: by password, token or certificate, and what a wrong one costs."""

import asyncio
import hashlib
from base64 import b64encode
from types import SimpleNamespace

import pytest
from argon2 import PasswordHasher

from fastkv.kv.auth import AuthDocument, User
from fastkv.service.access import authentication, passwords
from fastkv.service.access.authentication import BAD_PASSWORD, BAD_TOKEN, BUSY, Authenticator, hash_token
from fastkv.service.access.passwords import hash_password
from fastkv.service.access.principal import UNRESTRICTED, Caller
from tests.server.users import PASSWORD, known_users, made


async def ask(
    of: Authenticator, credentials: str = "", certificate_name: str = "", **more
) -> tuple[Caller | None, str]:
    heard: asyncio.Future[tuple[Caller | None, str]] = asyncio.get_running_loop().create_future()
    of.authenticate(credentials, certificate_name, lambda caller, why: heard.set_result((caller, why)), **more)
    return await heard


def basic(name: str, password: str) -> str:
    return "Basic " + b64encode(f"{name}:{password}".encode()).decode()


def test_a_restarted_leader_does_not_deny_the_users_that_it_has_yet_to_apply() -> None:
    async def scenario() -> None:
        users = made(AuthDocument())
        assert await ask(users, basic("alice", PASSWORD)) == (None, authentication.NO_USERS)
        users._guard.is_settled = False
        assert await ask(users, basic("alice", PASSWORD)) == (None, authentication.USERS_NOT_LOADED)
        users.close()

    asyncio.run(scenario())


@pytest.mark.integration
def test_a_restarted_node_does_not_reject_credentials_that_may_be_in_its_log(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(authentication, "FAILURE_DELAY_S", 0)

    async def scenario() -> None:
        users = made(known_users())
        monkeypatch.setattr(users._guard, "has_replayed", False)
        for credentials, certificate_name in (basic("bob", "new"), ""), ("Bearer new.token", ""), ("", "bob"):
            assert await ask(users, credentials, certificate_name) == (None, authentication.USERS_NOT_LOADED)
        assert (await ask(users))[1].startswith("authentication required")
        assert (await ask(users, basic("alice", PASSWORD)))[0].name == "alice"
        users.close()

    asyncio.run(scenario())


@pytest.mark.integration
def test_a_right_password_is_checked_once_and_a_wrong_one_each_time(monkeypatch: pytest.MonkeyPatch) -> None:
    checked: list[str] = []
    monkeypatch.setattr(authentication, "FAILURE_DELAY_S", 0)
    real = passwords.verify_password
    monkeypatch.setattr(
        passwords, "verify_password", lambda stored, given: checked.append(given) or real(stored, given)
    )

    async def scenario() -> None:
        users = made(known_users())
        answers = await asyncio.gather(*(ask(users, basic("alice", PASSWORD)) for _ in range(5)))
        assert {caller.name for caller, _ in answers if caller} == {"alice"}
        assert (await ask(users, basic("alice", PASSWORD)))[0] is answers[0][0], "one object for each user"
        assert checked == [PASSWORD]
        for name in ("alice", "nobody"):
            assert await ask(users, basic(name, "guess")) == (None, BAD_PASSWORD)
        assert len(checked) == 3
        monkeypatch.setattr(authentication, "SPARE_CHECKS", -1)
        assert await ask(users, basic("nobody", "another")) == (None, BUSY)
        users.close()

    asyncio.run(scenario())


def test_the_right_passwords_of_all_users_can_await_verification(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(authentication, "FAILURE_DELAY_S", 0)
    hasher = PasswordHasher(time_cost=1, memory_cost=8, parallelism=1)
    names = [f"user-{number}" for number in range(640)]
    users = made(AuthDocument({name: User((hasher.hash(name),)) for name in names}))

    async def scenario() -> None:
        answers = await asyncio.gather(*(ask(users, basic(name, name)) for name in names * 2))
        assert [caller and caller.name for caller, _ in answers] == names * 2
        guesses = await asyncio.gather(*(ask(users, basic(names[0], f"guess {number}")) for number in range(1000)))
        assert [reason for _, reason in guesses].count(BAD_PASSWORD) == 1 + authentication.SPARE_CHECKS
        users.close()

    asyncio.run(scenario())


def test_a_password_that_is_removed_during_its_check_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(authentication, "FAILURE_DELAY_S", 0)
    hasher = PasswordHasher(time_cost=1, memory_cost=8, parallelism=1)
    old, new = hasher.hash("old"), hasher.hash("new")
    users = made(AuthDocument({"web": User((old, new))}))

    async def scenario() -> None:
        asking = [asyncio.create_task(ask(users, basic("web", password))) for password in ("old", "new")]
        await asyncio.sleep(0)
        users._guard.document = AuthDocument({"web": User((new,))}).encode()  # type: ignore[misc]
        users.reload()
        refused, (caller, reason) = await asyncio.gather(*asking)
        assert (refused, caller.name, reason) == ((None, BAD_PASSWORD), "web", "")
        users.close()

    asyncio.run(scenario())


def test_tokens_expire_and_certificates_name_users() -> None:
    token = {"set": "token", "name": "t1", "user": "bob", "sha256": hashlib.sha256(b"s3cret").hexdigest()}
    access = known_users({"set": "user", "name": "bob"}, {**token, "ends_ms": 1000})

    async def scenario() -> None:
        caller, _ = await ask(made(access, 999), "Bearer t1.s3cret")
        assert caller is not None
        assert caller.name == "bob"
        assert await ask(made(access, 1000), "Bearer t1.s3cret") == (None, BAD_TOKEN)
        for wrong in ("t1.other", "t2.s3cret", "t1", ""):
            assert await ask(made(access), f"Bearer {wrong}") == (None, BAD_TOKEN)
        users = made(access)
        assert (await ask(users, certificate_name="bob"))[0] is users.caller_for("bob")
        assert (await ask(users, certificate_name="mallory"))[0] is None
        assert (await ask(users, "Digest x"))[0] is None
        assert "Base64" in (await ask(users, "Basic ?"))[1]
        assert "Base64" in (await ask(users, "Basic ü"))[1]

    asyncio.run(scenario())


def test_a_token_also_expires_for_authenticated_connections() -> None:
    token = {"set": "token", "name": "t1", "user": "alice", "sha256": hash_token("s3cret"), "ends_ms": 1000}

    async def scenario() -> None:
        woken, closed = asyncio.Event(), asyncio.Event()
        users = made(known_users(token), 999, watches=SimpleNamespace(close=closed.set), wake=woken.set)
        (bearer, _), user = await ask(users, "Bearer t1.s3cret"), users.caller_for("alice")
        assert bearer is not None
        assert user is not None
        assert bearer.has_permission("log")
        users._time.unix_ms = 1000
        await woken.wait()
        assert (bearer.has_permission("log"), user.has_permission("log"), closed.is_set()) == (False, True, True)

    asyncio.run(scenario())


@pytest.mark.parametrize(("new", "reason"), [("another", BAD_PASSWORD), (PASSWORD, "")])
def test_a_password_that_is_set_during_a_check_decides_it(new: str, reason: str) -> None:
    async def scenario() -> None:
        users = made(known_users())
        asking = asyncio.create_task(ask(users, basic("alice", PASSWORD)))
        await asyncio.sleep(0)
        users.access = known_users({"set": "user", "name": "alice", "password": hash_password(new)})
        caller, found = await asking
        assert (caller and caller.name, found) == (None if reason else "alice", reason)
        users.close()

    asyncio.run(scenario())


def test_a_cluster_without_users_takes_the_first_from_its_operator() -> None:
    async def scenario() -> None:
        users = made(AuthDocument())
        assert (await ask(users))[0] is None
        founder, _ = await ask(users, is_operator=lambda: True)
        assert founder is not None
        assert founder.has_permission("users")
        assert not founder.has_permission("members")
        users._guard.document = known_users().encode()  # type: ignore[misc]
        users.reload()
        assert not founder.has_permission("users"), "the first was the last, on an open connection, too"

    asyncio.run(scenario())


def test_everything_is_allowed_without_authentication() -> None:
    users = made(known_users())
    users.enabled = False
    assert asyncio.run(ask(users, "Basic nonsense")) == (UNRESTRICTED, "")
