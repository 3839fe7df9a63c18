"""The dispatch of `Raft.step`: one handler for each message kind."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from fastkv.raft import election, follower, leader, snapshots
from fastkv.raft.messages import (
    APPEND,
    APPEND_REPLY,
    HEARTBEAT,
    HEARTBEAT_REPLY,
    PRE_VOTE,
    PRE_VOTE_REPLY,
    READ_INDEX,
    READ_INDEX_REPLY,
    SNAPSHOT,
    TIMEOUT_NOW,
    VOTE,
    VOTE_REPLY,
    Message,
)

if TYPE_CHECKING:
    from fastkv.raft.raft import Raft

HANDLERS: dict[int, Callable[[Raft, Message], None]] = {
    PRE_VOTE: election.handle_vote_request,
    VOTE: election.handle_vote_request,
    PRE_VOTE_REPLY: election.handle_vote_reply,
    VOTE_REPLY: election.handle_vote_reply,
    READ_INDEX: leader.handle_read_index,
    READ_INDEX_REPLY: follower.handle_read_index_reply,
    TIMEOUT_NOW: follower.handle_timeout_now,
    SNAPSHOT: snapshots.handle_snapshot,
}


def handle(raft: Raft, message: Message) -> None:
    """Call a message's handler. Those of the steady state are named here, so that compiled code calls them directly."""
    if message.kind == HEARTBEAT:
        follower.handle_heartbeat(raft, message)
    elif message.kind == APPEND:
        follower.handle_append(raft, message)
    elif message.kind == HEARTBEAT_REPLY:
        leader.handle_heartbeat_reply(raft, message)
    elif message.kind == APPEND_REPLY:
        leader.handle_append_reply(raft, message)
    elif (handler := HANDLERS.get(message.kind)) is not None:
        handler(raft, message)
