"""Replaces a member whose data is lost with a new one in the same place."""

from typing import Any

from fastkv.cli.node_identity import Identity, identify
from fastkv.cli.polling import polls
from fastkv.client import Client
from fastkv.client.addresses import Address
from fastkv.errors import ChangeRefused, FastKVError, OutcomeUnknown, Unavailable
from fastkv.wire.members import MemberStatus


def replace_member(kv: Client, node_id: str, timeout_s: float) -> list[MemberStatus]:
    """Remove a member, add it with the same addresses, site and role, and return the members.

    Raises FastKVError. If the member may have been removed, the error names the command that completes the change.
    """
    members: dict[str, MemberStatus] = {member["id"]: member for member in kv.admin({"do": "members"})["members"]}
    if (member := members.get(node_id)) is None:
        raise ChangeRefused(
            f"{node_id or 'the node'} is not a member of that cluster; the members are {', '.join(members)}. "
            "Add it with `fastkv member add`"
        )
    _require_no_data(member, timeout_s)
    addition = {
        "do": "add", "id": node_id, "raft": member["raft"], "http": member["http"], "site": member.get("site", ""),
        "vote": member["role"] != "learner" or member["promote"],
    }  # fmt: skip
    try:
        kv.admin({"do": "remove", "id": node_id})
    except OutcomeUnknown as error:
        raise OutcomeUnknown(f"{error}. If {node_id} was removed, run `{_as_command(addition)}`") from None
    try:
        return _add(kv, addition, timeout_s)
    except FastKVError as error:
        advice = f"Unless `fastkv member list` shows it, run `{_as_command(addition)}`"
        raise FastKVError(f"{node_id} was removed, but adding it failed: {error}. {advice}") from None


def _require_no_data(member: MemberStatus, timeout_s: float) -> None:
    """Raise ChangeRefused if the node has data. It would exit when it is removed, and not return."""
    (found,) = identify([Address.parse(member["raft"])], timeout_s)
    if member["is_leader"] or (isinstance(found, Identity) and found.node_id == member["id"] and found.commit_index):
        raise ChangeRefused(
            f"{member['id']} is running at {member['raft']}, and has data; nothing was changed. "
            "To replace it anyway, first stop it, and move its data directory away"
        )


def _add(kv: Client, addition: dict[str, Any], timeout_s: float) -> list[MemberStatus]:
    """Retry while the leader is busy with a change of its own, which the removal may have made possible."""
    for _ in polls(timeout_s):
        try:
            members: list[MemberStatus] = kv.admin(addition)["members"]
        except (ChangeRefused, Unavailable) as error:
            refusal = error
        else:
            return members
    raise refusal


def _as_command(addition: dict[str, Any]) -> str:
    options = [f"--site {addition['site']}" if addition["site"] else "", "" if addition["vote"] else "--learner"]
    return " ".join(filter(None, ["fastkv member add", addition["id"], addition["raft"], addition["http"], *options]))
