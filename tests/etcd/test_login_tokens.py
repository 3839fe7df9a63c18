"""Login tokens, with a controlled cluster time."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock

from fastkv.kv.auth import ADMIN, AuthDocument, User
from fastkv.service import login_tokens
from fastkv.service.authentication import Authenticator, hash_password


def test_a_token_needs_the_password_and_expires_on_a_node_that_never_issued_it():
    stored = hash_password("secret\0")
    node = Mock()
    node.guard.document = AuthDocument({"a.b": User(stored, (ADMIN,))}).encode()
    node.time.now_ms = 5

    async def scenario(authenticator):
        async def caller_of(token):
            result = asyncio.get_running_loop().create_future()
            authenticator.authenticate(f"Bearer {token}", "", lambda caller, _: result.set_result(caller))
            return await result

        assert await caller_of(login_tokens.issue("a.b", "only the hash is known", stored, 5)) is None
        token = login_tokens.issue("a.b", "secret\0", stored, 5)
        node.time.now_ms = 2 * login_tokens.PERIOD_MS - 1
        caller = await caller_of(token)
        assert (caller.name, caller.revoked) == ("a.b", False)
        revoked = asyncio.Event()
        authenticator.on_revoked.append(lambda _: revoked.set())
        node.time.now_ms += 1
        assert await caller_of(token) is None
        await asyncio.wait_for(revoked.wait(), 60)
        assert caller.revoked

    authenticator = Authenticator(node, Mock(), enabled=True)
    try:
        asyncio.run(scenario(authenticator))
    finally:
        authenticator.close()
