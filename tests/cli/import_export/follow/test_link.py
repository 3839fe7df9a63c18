"""What a replica's link counts as part of the stream. A real Redis shows this only in a rare race."""

import socket
from contextlib import closing, nullcontext
from unittest import mock

from fastkv.chaos.local.polling import PATIENCE_S
from fastkv.import_export.follow import link


def test_a_keep_alive_after_the_snapshot_is_not_part_of_the_stream():
    ours, theirs = socket.socketpair()
    primary = mock.Mock(replication_socket=lambda: nullcontext(ours))
    with ours, theirs, mock.patch.object(link, "Observer", return_value=mock.Mock(acknowledgement=int)):
        theirs.sendall(b"+FULLRESYNC id 0\r\n$3\r\nrdb")
        with closing(link.Link(primary, None, mock.Mock())) as replica, replica.snapshot():
            for sent, expected in (b"\n*1\r", b"*1\r"), (b"\n", b"\n"):
                theirs.sendall(sent)
                assert replica.read(100, PATIENCE_S) == expected
