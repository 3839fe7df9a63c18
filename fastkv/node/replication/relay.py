"""Sends entries to another site once: one of its learners passes them on to the others.

Each learner still acknowledges directly. To Raft, the relay is part of a network that may lose or delay messages.
"""

from fastkv.node.cluster.gossip import Gossip
from fastkv.node.interfaces import Transport
from fastkv.raft import Message, Raft
from fastkv.raft.progress import REPLICATE
from fastkv.wire.peer import RELAY_FROM, RELAY_TO, append_body, encode_message, encode_relay


class Relay:
    """Collects the APPENDs of one flush for the learners in other sites."""

    def __init__(self, raft: Raft, transport: Transport, gossip: Gossip) -> None:
        self._raft = raft
        self._transport = transport
        self._gossip = gossip
        self.held: dict[tuple[str, int, int], list[Message]] = {}
        """By site, previous index and last index."""

    def hold(self, message: Message) -> bool:
        """Keep an APPEND with entries for `send_held`, if other learners may get the same. Return whether it did."""
        state = self._raft.leader_state
        if state is None or len(state.prompt_peers) == len(state.progress) or message.term != self._raft.term:
            return False
        progress = state.progress.get(message.to)
        if progress is None or not progress.is_remote_learner or progress.state != REPLICATE:
            return False
        key = self._raft.membership.site_of(message.to), message.index, message.segments[-1].last_index
        self.held.setdefault(key, []).append(message)
        return True

    def send_held(self) -> None:
        """Queue one frame for each group of equal messages, or one for each message if no learner can relay it."""
        held, self.held = self.held, {}
        for messages in held.values():
            frame, receivers = encode_message(messages[-1]), [message.to for message in messages]
            relay = self._choose(receivers) if len(receivers) > 1 else ""
            others = [receiver for receiver in receivers if receiver != relay]
            if not relay or not self._transport.send(relay, encode_relay(RELAY_TO, others, append_body(frame))):
                for receiver in receivers:
                    self._transport.send(receiver, frame)

    def _choose(self, receivers: list[str]) -> str:
        """Return the first receiver that has reported links to all the others, or an empty string."""
        statuses = self._gossip.last_statuses()
        for receiver in receivers:
            status = statuses.get(receiver)
            has_links = status is not None and all(each == receiver or each in status.reached for each in receivers)
            if has_links and self._transport.is_responsive(receiver):
                return receiver
        return ""

    def pass_on(self, leader: str, receivers: list[str], body: bytes) -> None:
        """Queue the body of the leader's APPEND for the other learners of this site."""
        frame = encode_relay(RELAY_FROM, [leader], body)
        for receiver in receivers:
            self._transport.send(receiver, frame)
