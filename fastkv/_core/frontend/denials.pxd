# The messages of PERMISSION_DENIED. See denials.pyx.

from fastkv._core.frontend.acl cimport Denial
from fastkv._core.operations cimport Command, Operation


# Return the message for a command that `Grants.allow` rejected with `denial`.
cdef bytes command_denied(caller, const Operation* operation, const Command* command, const Denial* denial)
# Return the message for the body of an ENTRY_AS_USER whose command `LeaseAccess.allows` rejected.
cdef bytes entry_denied(caller, bytes body)
