"""A process's links to its peers: it dials each peer, identifies itself, and retries after a failure.

A link carries frames one way, from the dialer. The peer receives an id, a disk number and an address, and accepts the
link or rejects it with a reason. Frames sent without a link are dropped. A link breaks if either process exits, if the
sender notices a partition, or if the peer closes it; it is then dialed again.
"""

from typing import TYPE_CHECKING

from fastkv._core.codes import Opcode, Status
from fastkv.model.capabilities import Capabilities, capabilities_of
from fastkv.version import PROTOCOL_VERSION
from fastkv.wire.introduction import SAME_NAME
from tests.sim.durability import FRAME_HEADER_BYTES, NEEDS_DURABILITY, check_frame

if TYPE_CHECKING:
    from fastkv.node.interfaces import Addresses
    from tests.sim.process import Process


class LinkEnd:
    """The receiving end of a link. It drops frames from a removed member, including those already in flight."""

    def __init__(self, process: Process, disk: int) -> None:
        self.process = process
        self._disk = disk
        """The dialer's disk number."""

    @property
    def alive(self) -> bool:
        """Whether the receiving process is running."""
        return self.process.alive

    def receive(self, sender: str, frame: bytes) -> None:
        """Deliver a frame."""
        if self._disk not in self.process.node.peers.removed_disks():
            self.process.receive(sender, frame)

    def lost(self, peer: str) -> None:
        """Report that the link to a peer broke."""
        self.process.lost(peer)


class Links:
    """The outgoing links of one process; implements the node's `Transport`."""

    def __init__(self, process: Process) -> None:
        self._process = process
        self._world = process.world
        self._addresses: Addresses = {}
        self._tries = 0
        self._up: dict[str, LinkEnd] = {}
        self._dialling: set[str] = set()

    def reach(self, addresses: Addresses) -> None:
        """Keep links to exactly these nodes, at these addresses."""
        for node_id, line in list(self._up.items()):
            if line.process.machine.address not in addresses.get(node_id, ()):
                del self._up[node_id]
        self._addresses = addresses
        self._drop_removed()
        for node_id in addresses:
            self._dial_later(node_id, self._world.plan.wire_us)

    def _drop_removed(self) -> None:
        """Disconnect removed members. They learn the reason when they dial again."""
        own, removed = self._process, self._process.node.peers.removed_disks()
        for machine in self._world.machines.values():
            other = machine.process
            if machine.disk_number in removed and other is not None and other is not own and other.links.reaches(own):
                self._world.events.after(self._world.plan.wire_us, other.lost, own.node_id)

    def reaches(self, process: Process) -> bool:
        """Return whether there is a link to this particular process."""
        line = self._up.get(process.node_id)
        return line is not None and line.process is process

    def broke(self, node_id: str) -> None:
        """Drop the link to a node and schedule a new attempt."""
        if self._up.pop(node_id, None) is not None:
            self._process.node.peers.lost(node_id)
            self._dial_later(node_id, self._world.plan.election_us // 4)

    # -- dialing -------------------------------------------------------------------------------------------------------

    def _dial_later(self, node_id: str, delay: int) -> None:
        if node_id not in self._dialling and node_id not in self._up and node_id in self._addresses:
            self._dialling.add(node_id)
            self._process.later(1 + int(self._world.events.rng.random() * delay), self._dial, node_id)

    def _dial(self, node_id: str) -> None:
        self._dialling.discard(node_id)
        addresses = self._addresses.get(node_id, ())
        if not addresses or node_id in self._up:
            return
        self._tries += 1
        address = addresses[self._tries % len(addresses)]
        listener, own = self._world.listener(address), self._process
        again_us = self._world.plan.election_us // 2
        if listener is not None and self._world.network.is_connected(own.node_id, node_id):
            hello = own.node_id, own.machine.disk_number, own.machine.address
            status, text = listener.node.peers.meet(*hello, own.node.peers.introduce(node_id))
            assert SAME_NAME not in text, f"{node_id} mistakes {own.node_id} for a node of another cluster: {text}"
            if status == Status.OK:
                status, text = listener.node.peers.handle_hello(*hello)
            if status == Status.OK:
                self._up[node_id] = LinkEnd(listener, own.machine.disk_number)
                if own.node.peers.linked(node_id, listener.machine.disk_number):
                    return
                del self._up[node_id]
            else:
                self._world.note_once(f"{node_id} does not let {own.node_id} in: {text}")
                own.node.peers.refused_by(node_id, status, text)
            again_us *= 4
        elif self._world.network.is_connected(own.node_id, node_id) and self._world.is_refused(address):
            own.node.peers.down(node_id)
        self._dial_later(node_id, again_us)

    # -- the transport -----------------------------------------------------------------------------------------------

    def send(self, node_id: str, frame: bytes) -> bool:
        """Send a frame. Return False if there is no link."""
        line = self._up.get(node_id)
        if line is None or not self._process.alive:
            return False
        world, process = self._world, self._process
        world.trace.append((world.events.now, process.node_id, node_id, frame))
        if frame[4] == Opcode.RAFT and frame[FRAME_HEADER_BYTES] in NEEDS_DURABILITY:
            check_frame(process, node_id, frame)
        world.network.send(process.node_id, node_id, line, frame)
        return True

    def is_responsive(self, node_id: str) -> bool:
        """Return whether there is a link. Pings are not simulated."""
        return node_id in self._up

    def link_capabilities(self) -> dict[str, Capabilities]:
        """Return the peers that have a link. All support the newest version."""
        return dict.fromkeys(self._up, capabilities_of(PROTOCOL_VERSION))

    @property
    def reached(self) -> dict[str, str]:
        """The addresses of the peers that have a link."""
        return {node_id: line.process.machine.address for node_id, line in self._up.items() if line.alive}

    def flush(self) -> None:
        """Do nothing: `send` does not buffer."""
