"""The node: consensus, state machine and log store joined, without sockets, clocks or threads.

* `node.Node` joins the parts: requests and peer messages go in, frames and answers come out, by one synchronous `pump`
  in each turn of the event loop.
* `writes` keeps what the node has promised to answer: proposals of its own, and batches forwarded to the leader.
* `reads` keeps the reads that wait for a confirmation of leadership, and then for the state to be applied.
* `status` has everything that is shown about a node, in plain values.
* `ports` states what a node needs of the world around it.

The server runs a node over uvloop and real disks; the simulator runs the very same code over a virtual clock, network
and disk.
"""

from fastkv.node.interfaces import Addresses, NodeParameters, PeerStatus, Transport
from fastkv.node.node import Node
from fastkv.node.status import NodeStatus

__all__ = ["Addresses", "Node", "NodeParameters", "NodeStatus", "PeerStatus", "Transport"]
