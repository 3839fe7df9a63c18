"""Opcodes, statuses and flags as Python IntEnums. The values are defined in `codes.pxd`."""
