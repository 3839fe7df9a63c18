"""The messages and methods of etcd's v3 API, from which the `protobuf` package builds classes at import time.

This avoids generated code, which works only with some versions of that package. A field is `name:type`. Fields are
numbered consecutively from 1 unless one ends with `=number`. `*` marks a repeated field, and `|` a member of a oneof.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.internal import api_implementation

PACKAGE = "etcd"

ENUMS = {
    "EventType": "PUT DELETE",
    "SortOrder": "NONE ASCEND DESCEND",
    "SortTarget": "KEY VERSION CREATE MOD VALUE",
    "CompareResult": "EQUAL GREATER LESS NOT_EQUAL",
    "CompareTarget": "VERSION CREATE MOD VALUE LEASE",
    "FilterType": "NOPUT NODELETE",
    "AlarmType": "NONE NOSPACE CORRUPT",
    "AlarmAction": "GET ACTIVATE DEACTIVATE",
    "PermissionType": "READ WRITE READWRITE",
    "ServingStatus": "UNKNOWN SERVING NOT_SERVING SERVICE_UNKNOWN",
}

_HEADER = "header:ResponseHeader"
MESSAGES = {
    "Empty": "",
    "ResponseHeader": "cluster_id:uint64 member_id:uint64 revision:int64 raft_term:uint64",
    "HeaderResponse": _HEADER,
    "KeyValue": "key:bytes create_revision:int64 mod_revision:int64 version:int64 value:bytes lease:int64",
    "Event": "type:EventType kv:KeyValue prev_kv:KeyValue",
    # KV
    "RangeRequest": """
        key:bytes range_end:bytes limit:int64 revision:int64 sort_order:SortOrder sort_target:SortTarget
        serializable:bool keys_only:bool count_only:bool min_mod_revision:int64 max_mod_revision:int64
        min_create_revision:int64 max_create_revision:int64""",
    "RangeResponse": f"{_HEADER} *kvs:KeyValue more:bool count:int64",
    "PutRequest": "key:bytes value:bytes lease:int64 prev_kv:bool ignore_value:bool ignore_lease:bool",
    "PutResponse": f"{_HEADER} prev_kv:KeyValue",
    "DeleteRangeRequest": "key:bytes range_end:bytes prev_kv:bool",
    "DeleteRangeResponse": f"{_HEADER} deleted:int64 *prev_kvs:KeyValue",
    "RequestOp": """
        |request_range:RangeRequest |request_put:PutRequest |request_delete_range:DeleteRangeRequest
        |request_txn:TxnRequest""",
    "ResponseOp": """
        |response_range:RangeResponse |response_put:PutResponse |response_delete_range:DeleteRangeResponse
        |response_txn:TxnResponse""",
    "Compare": """
        result:CompareResult target:CompareTarget key:bytes |version:int64 |create_revision:int64 |mod_revision:int64
        |value:bytes |lease:int64 range_end:bytes=64""",
    "TxnRequest": "*compare:Compare *success:RequestOp *failure:RequestOp",
    "TxnResponse": f"{_HEADER} succeeded:bool *responses:ResponseOp",
    "CompactionRequest": "revision:int64 physical:bool",
    # Watch
    "WatchRequest": "|create_request:WatchCreateRequest |cancel_request:WatchCancelRequest |progress_request:Empty",
    "WatchCreateRequest": """
        key:bytes range_end:bytes start_revision:int64 progress_notify:bool *filters:FilterType prev_kv:bool
        watch_id:int64 fragment:bool""",
    "WatchCancelRequest": "watch_id:int64",
    "WatchResponse": f"""
        {_HEADER} watch_id:int64 created:bool canceled:bool compact_revision:int64 cancel_reason:string fragment:bool
        *events:Event=11""",
    # Lease
    "LeaseID": "ID:int64",
    "LeaseGrantRequest": "TTL:int64 ID:int64",
    "LeaseGrantResponse": f"{_HEADER} ID:int64 TTL:int64 error:string",
    "LeaseKeepAliveResponse": f"{_HEADER} ID:int64 TTL:int64",
    "LeaseTimeToLiveRequest": "ID:int64 keys:bool",
    "LeaseTimeToLiveResponse": f"{_HEADER} ID:int64 TTL:int64 grantedTTL:int64 *keys:bytes",
    "LeaseLeasesResponse": f"{_HEADER} *leases:LeaseID",
    # Lock and Election
    "LockRequest": "name:bytes lease:int64",
    "LockResponse": f"{_HEADER} key:bytes",
    "UnlockRequest": "key:bytes",
    "LeaderKey": "name:bytes key:bytes rev:int64 lease:int64",
    "CampaignRequest": "name:bytes lease:int64 value:bytes",
    "CampaignResponse": f"{_HEADER} leader:LeaderKey",
    "ProclaimRequest": "leader:LeaderKey value:bytes",
    "LeaderRequest": "name:bytes",
    "LeaderResponse": f"{_HEADER} kv:KeyValue",
    "ResignRequest": "leader:LeaderKey",
    # Cluster, Maintenance and Auth
    "Member": "ID:uint64 name:string *peerURLs:string *clientURLs:string isLearner:bool",
    "MemberListRequest": "linearizable:bool",
    "MemberListResponse": f"{_HEADER} *members:Member",
    "MemberAddRequest": "*peerURLs:string isLearner:bool",
    "MemberAddResponse": f"{_HEADER} member:Member *members:Member",
    "MemberID": "ID:uint64",
    "MemberUpdateRequest": "ID:uint64 *peerURLs:string",
    "MoveLeaderRequest": "targetID:uint64",
    "HashResponse": f"{_HEADER} hash:uint32",
    "HashKVRequest": "revision:int64",
    "HashKVResponse": f"{_HEADER} hash:uint32 compact_revision:int64 hash_revision:int64",
    "StatusResponse": f"""
        {_HEADER} version:string dbSize:int64 leader:uint64 raftIndex:uint64 raftTerm:uint64 raftAppliedIndex:uint64
        *errors:string dbSizeInUse:int64 isLearner:bool""",
    "AlarmRequest": "action:AlarmAction memberID:uint64 alarm:AlarmType",
    "AlarmMember": "memberID:uint64 alarm:AlarmType",
    "AlarmResponse": f"{_HEADER} *alarms:AlarmMember",
    "SnapshotResponse": f"{_HEADER} remaining_bytes:uint64 blob:bytes",
    "AuthenticateRequest": "name:string password:string",
    "AuthenticateResponse": f"{_HEADER} token:string",
    "AuthStatusResponse": f"{_HEADER} enabled:bool authRevision:uint64",
    "Permission": "permType:PermissionType key:bytes range_end:bytes",
    "UserAddOptions": "no_password:bool",
    "AuthName": "name:string",
    "AuthRole": "role:string",
    "AuthUserAddRequest": "name:string password:string options:UserAddOptions",
    "AuthUserGrantRoleRequest": "user:string role:string",
    "AuthUserRevokeRoleRequest": "name:string role:string",
    "AuthUserListResponse": f"{_HEADER} *users:string",
    "AuthRolesResponse": f"{_HEADER} *roles:string",
    "AuthRoleGetResponse": f"{_HEADER} *perm:Permission",
    "AuthRoleGrantRequest": "name:string perm:Permission",
    "AuthRoleRevokeRequest": "role:string key:bytes range_end:bytes",
    # gRPC's health service
    "HealthCheckRequest": "service:string",
    "HealthCheckResponse": "status:ServingStatus",
}

_METHODS = """
    etcdserverpb.KV/Range                  RangeRequest              RangeResponse           kv/range
    etcdserverpb.KV/Put                    PutRequest                PutResponse             kv/put
    etcdserverpb.KV/DeleteRange            DeleteRangeRequest        DeleteRangeResponse     kv/deleterange
    etcdserverpb.KV/Txn                    TxnRequest                TxnResponse             kv/txn
    etcdserverpb.KV/Compact                CompactionRequest         HeaderResponse          kv/compaction
    etcdserverpb.Watch/Watch               *WatchRequest             *WatchResponse          watch
    etcdserverpb.Lease/LeaseGrant          LeaseGrantRequest         LeaseGrantResponse      lease/grant
    etcdserverpb.Lease/LeaseRevoke         LeaseID                   HeaderResponse          lease/revoke
    etcdserverpb.Lease/LeaseKeepAlive      *LeaseID                  *LeaseKeepAliveResponse lease/keepalive
    etcdserverpb.Lease/LeaseTimeToLive     LeaseTimeToLiveRequest    LeaseTimeToLiveResponse lease/timetolive
    etcdserverpb.Lease/LeaseLeases         Empty                     LeaseLeasesResponse     lease/leases
    v3lockpb.Lock/Lock                     LockRequest               LockResponse            lock/lock
    v3lockpb.Lock/Unlock                   UnlockRequest             HeaderResponse          lock/unlock
    v3electionpb.Election/Campaign         CampaignRequest           CampaignResponse        election/campaign
    v3electionpb.Election/Proclaim         ProclaimRequest           HeaderResponse          election/proclaim
    v3electionpb.Election/Leader           LeaderRequest             LeaderResponse          election/leader
    v3electionpb.Election/Observe          LeaderRequest             *LeaderResponse         election/observe
    v3electionpb.Election/Resign           ResignRequest             HeaderResponse          election/resign
    etcdserverpb.Cluster/MemberList        MemberListRequest         MemberListResponse      cluster/member/list
    etcdserverpb.Cluster/MemberAdd         MemberAddRequest          MemberAddResponse       cluster/member/add
    etcdserverpb.Cluster/MemberRemove      MemberID                  MemberListResponse      cluster/member/remove
    etcdserverpb.Cluster/MemberUpdate      MemberUpdateRequest       MemberListResponse      cluster/member/update
    etcdserverpb.Cluster/MemberPromote     MemberID                  MemberListResponse      cluster/member/promote
    etcdserverpb.Maintenance/Status        Empty                     StatusResponse          maintenance/status
    etcdserverpb.Maintenance/Alarm         AlarmRequest              AlarmResponse           maintenance/alarm
    etcdserverpb.Maintenance/Defragment    Empty                     HeaderResponse          maintenance/defragment
    etcdserverpb.Maintenance/Snapshot      Empty                     *SnapshotResponse       maintenance/snapshot
    etcdserverpb.Maintenance/Hash          Empty                     HashResponse            maintenance/hash
    etcdserverpb.Maintenance/HashKV        HashKVRequest             HashKVResponse          maintenance/hashkv
    etcdserverpb.Maintenance/MoveLeader    MoveLeaderRequest         HeaderResponse maintenance/transfer-leadership
    etcdserverpb.Auth/Authenticate         AuthenticateRequest       AuthenticateResponse    auth/authenticate
    etcdserverpb.Auth/AuthStatus           Empty                     AuthStatusResponse      auth/status
    etcdserverpb.Auth/AuthEnable           Empty                     HeaderResponse          auth/enable
    etcdserverpb.Auth/AuthDisable          Empty                     HeaderResponse          auth/disable
    etcdserverpb.Auth/UserAdd              AuthUserAddRequest        HeaderResponse          auth/user/add
    etcdserverpb.Auth/UserGet              AuthName                  AuthRolesResponse       auth/user/get
    etcdserverpb.Auth/UserList             Empty                     AuthUserListResponse    auth/user/list
    etcdserverpb.Auth/UserDelete           AuthName                  HeaderResponse          auth/user/delete
    etcdserverpb.Auth/UserChangePassword   AuthenticateRequest       HeaderResponse          auth/user/changepw
    etcdserverpb.Auth/UserGrantRole        AuthUserGrantRoleRequest  HeaderResponse          auth/user/grant
    etcdserverpb.Auth/UserRevokeRole       AuthUserRevokeRoleRequest HeaderResponse          auth/user/revoke
    etcdserverpb.Auth/RoleAdd              AuthName                  HeaderResponse          auth/role/add
    etcdserverpb.Auth/RoleGet              AuthRole                  AuthRoleGetResponse     auth/role/get
    etcdserverpb.Auth/RoleList             Empty                     AuthRolesResponse       auth/role/list
    etcdserverpb.Auth/RoleDelete           AuthRole                  HeaderResponse          auth/role/delete
    etcdserverpb.Auth/RoleGrantPermission  AuthRoleGrantRequest      HeaderResponse          auth/role/grant
    etcdserverpb.Auth/RoleRevokePermission AuthRoleRevokeRequest     HeaderResponse          auth/role/revoke
    grpc.health.v1.Health/Check            HealthCheckRequest        HealthCheckResponse     -
    grpc.health.v1.Health/Watch            HealthCheckRequest        *HealthCheckResponse    -
"""
"""The service and method, its request and response (`*` for a stream), and its route in the JSON gateway."""


@dataclass(frozen=True, slots=True)
class Method:
    """One method of the API."""

    path: str
    """The gRPC path, such as "/etcdserverpb.KV/Range"."""
    request: Any
    response: Any
    streams_requests: bool
    streams_responses: bool
    route: str
    """The JSON gateway's path after "/v3/"; empty if it has none."""


def _add_field(message: Any, text: str, previous_number: int) -> int:
    """Add a field to a message's descriptor, and return its number."""
    declaration, _, number = text.lstrip("*|").partition("=")
    name, _, kind = declaration.partition(":")
    field = message.field.add(name=name, number=int(number or previous_number + 1))
    field.label = field.LABEL_REPEATED if text.startswith("*") else field.LABEL_OPTIONAL
    if kind in MESSAGES:
        field.type, field.type_name = field.TYPE_MESSAGE, f".{PACKAGE}.{kind}"
    elif kind in ENUMS:
        field.type, field.type_name = field.TYPE_ENUM, f".{PACKAGE}.{kind}.Enum"
    else:
        field.type = getattr(field, f"TYPE_{kind.upper()}")
    if text.startswith("|"):
        if not message.oneof_decl:
            message.oneof_decl.add(name="choice")
        field.oneof_index = 0
    return int(field.number)


def _build_classes() -> SimpleNamespace:
    file = descriptor_pb2.FileDescriptorProto(name="etcd.proto", package=PACKAGE, syntax="proto3")
    for name, values in ENUMS.items():      # each in a message of its own, because enum values share their scope
        enum = file.message_type.add(name=name).enum_type.add(name="Enum")
        for number, value in enumerate(values.split()):
            enum.value.add(name=value, number=number)
    for name, fields in MESSAGES.items():
        message, number = file.message_type.add(name=name), 0
        for text in fields.split():
            number = _add_field(message, text, number)
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    descriptors = {name: pool.FindMessageTypeByName(f"{PACKAGE}.{name}") for name in (*ENUMS, *MESSAGES)}
    return SimpleNamespace(**{name: message_factory.GetMessageClass(each) for name, each in descriptors.items()})


def _parse_method(line: str) -> tuple[str, Method]:
    path, request, response, route = line.split()
    classes = getattr(pb, request.lstrip("*")), getattr(pb, response.lstrip("*"))
    method = Method(f"/{path}", *classes, request.startswith("*"), response.startswith("*"), route.strip("-"))
    return path.rpartition(".")[2], method


@contextmanager
def deep_messages() -> Iterator[None]:
    """Let the `protobuf` package decode and copy more than 100 levels of messages, of which a Txn takes two.

    Use it only for messages whose depth is known to be limited. It applies to the whole process, so do not await.
    """
    if api_implementation.Type() != "upb":      # as on platforms without a compiled wheel; its limit then applies
        yield
        return
    from google._upb._message import SetAllowOversizeProtos

    SetAllowOversizeProtos(True)
    try:
        yield
    finally:
        SetAllowOversizeProtos(False)


pb = _build_classes()
"""The message classes and enums by name: `pb.PutRequest(key=b"k")`, `pb.EventType.DELETE`."""

METHODS = dict(map(_parse_method, _METHODS.strip().splitlines()))
"""The methods by service and name, such as "KV/Range"."""
