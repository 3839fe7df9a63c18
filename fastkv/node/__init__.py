"""The node: Raft, the state machine and the log store, combined without sockets, clocks or threads.

* `node.Node` schedules the work. Requests and peer messages go in, and each synchronous *iteration* produces frames and
  responses. `components` wires the parts, `dispatch` routes the frames of `peers`, and `maintenance` has the periodic
  work.
* `requests/` takes writes, reads and watches to their results, and `redis/` adds what only Redis commands need.
* `ready_handler` and `replication/` execute Raft's work, `cluster/` follows the members, and `clocks/` keeps
  the time.
* `state` is what the layers above may ask a node, and `status` reports all of it as plain values. `readiness` decides
  whether the node keeps up with the cluster.
* `upgrade` has what runs only in a cluster with an older protocol version.
* `interfaces` defines what a node needs from its environment.

The server runs a node on uvloop and real disks. The simulator runs the same code on a virtual clock, network and disk.
"""

from fastkv.node.interfaces import Addresses, Host, Listeners, NodeParameters, PeerStatus, Transport
from fastkv.node.node import Node
from fastkv.node.state import NodeState
from fastkv.node.status import NodeStatus
from fastkv.raft import Member, Membership

__all__ = [
    "Addresses", "Host", "Listeners", "Member", "Membership", "Node", "NodeParameters", "NodeState", "NodeStatus",
    "PeerStatus", "Transport",
]  # fmt: skip
