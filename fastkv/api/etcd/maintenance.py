"""etcd's Maintenance service: Status, Alarm and Defragment."""

import asyncio
import time
from typing import Any

from fastkv._core.codes import Status
from fastkv._core.grpc.call import Call, Code, Handler
from fastkv._core.state.capacity.quotas import CLUSTER
from fastkv.api.etcd import errors, unimplemented
from fastkv.api.etcd.context import Context, PythonHandler, numeric_id
from fastkv.api.etcd.retries import CallError, Requests, Tasks
from fastkv.api.etcd.schema import pb
from fastkv.node import NodeStatus

VERSION = "3.5.26"
"""The etcd release whose API is served. kubeadm 1.34 requires 3.5.24, and Patroni allows no suffix."""
CLUSTER_VERSION = "3.5.0"
DISARM_PATIENCE_S = 3.0
"""How long disarming waits for an alarm to end, which its member may not have reported yet. etcdctl waits for 5 s."""
POLL_S = 0.1
_STILL_RAISED = {
    pb.AlarmType.NOSPACE: "a disk is still full, or a quota is reached: delete keys, or add space",
    pb.AlarmType.CORRUPT: "a member's state is still corrupt: run `fastkv inspect`, and repair that member",
}


def local_alarms(context: Context, node: NodeStatus) -> list[str]:
    """Return the names of etcd's alarms that describe this node."""
    is_full = bool(node.disk_problem) or not {0, CLUSTER}.isdisjoint(node.full_scopes)     # etcd's keys are in 0
    return [name for name, is_raised in (("NOSPACE", is_full), ("CORRUPT", node.alarm)) if is_raised]


def list_alarms(context: Context, node: NodeStatus) -> list[Any]:
    """Return the alarms of this node and of the members that have reported recently."""
    names = {node.node_id: local_alarms(context, node)}
    for peer, status in node.peers.items():
        reported = status.report.get("etcd_alarms")
        names[peer] = reported if isinstance(reported, list) else [] if status.has_space else ["NOSPACE"]
    return [
        pb.AlarmMember(memberID=numeric_id(context.service.config.cluster.name, member), alarm=alarm)
        for member in sorted(names)
        for alarm in ("NOSPACE", "CORRUPT")
        if alarm in names[member]
    ]


async def _alarm(requests: Requests, request: Any) -> None:
    context = requests.context

    def find(member_id: int) -> list[Any]:
        alarms = [each for each in list_alarms(context, context.service.status()) if member_id in (0, each.memberID)]
        return [each for each in alarms if request.alarm in (pb.AlarmType.NONE, each.alarm)]

    await context.service.catch_up.wait()       # NOSPACE follows the quotas
    if request.action == pb.AlarmAction.GET:
        found = find(0)
    elif request.action == pb.AlarmAction.DEACTIVATE:
        found, deadline = find(request.memberID), time.monotonic() + DISARM_PATIENCE_S
        while raised := find(request.memberID):
            if time.monotonic() > deadline:
                text = f"fastkv: {_STILL_RAISED[raised[0].alarm]}; the alarm then ends by itself"
                raise CallError(errors.Error(Code.FAILED_PRECONDITION, text))
            await asyncio.sleep(POLL_S)
    else:
        raise CallError(unimplemented.RAISE_ALARM)
    requests.call.respond(pb.AlarmResponse(header=context.header(), alarms=found).SerializeToString())


def handlers(context: Context) -> dict[str, Handler]:
    """Return the handlers by method."""

    def status(call: Call, request: Any) -> None:
        node, store_bytes = context.service.status(), context.backups.store_bytes
        problems = [] if node.leader else ["etcdserver: no leader"]
        for each in list_alarms(context, node):
            problems.append(f"memberID:{each.memberID} alarm:{pb.AlarmType.Enum.Name(each.alarm)} ")
        response = pb.StatusResponse(
            header=context.header(),
            version=VERSION,
            dbSize=store_bytes,
            dbSizeInUse=min(store_bytes, context.backups.store_used_bytes),
            leader=numeric_id(context.service.config.cluster.name, node.leader) if node.leader else 0,
            raftIndex=node.commit_index,
            raftTerm=node.term,
            raftAppliedIndex=node.applied_index,
            errors=problems,
            isLearner=node.node_id in node.membership.learners,
        )
        call.respond(response.SerializeToString())

    def defragment(call: Call, request: Any) -> None:
        def done(status: int, response: dict[str, Any]) -> None:
            if call.is_finished:
                return
            if status == Status.OK:
                call.respond(b"")       # like etcd, without a header
            elif status in (Status.NO_SPACE, Status.CHANGE_REFUSED):        # etcd's text would hide the cause
                code = Code.RESOURCE_EXHAUSTED if status == Status.NO_SPACE else Code.INTERNAL
                call.finish(code, f"fastkv: {response['error']}")
            else:
                call.finish(*errors.error_of(status))

        context.service.admin(call.caller, {"do": "defrag"}, done)

    methods = {"Maintenance/Status": context.after_catching_up(status), "Maintenance/Defragment": defragment}
    alarm = Tasks(context).handlers({"Maintenance/Alarm": _alarm})
    return alarm | {name: PythonHandler(name, handle) for name, handle in methods.items()}
