"""The listeners of a node that has no services above it."""

from fastkv.node import Listeners

ALONE = Listeners(
    on_auth_change=lambda: True,
    admit_reply=lambda nbytes: True,
    on_message=lambda channel, message, sharded, index: None,
    relay=lambda *message: None,
    on_entries_skipped=lambda: None,
    has_subscribers=lambda: False,
    count_subscribers=lambda channel, sharded: 0,
    redirect=None,
    server_commands=None,
    on_cursor=lambda key: None,
)
