"""The check of hash slots for the binary protocol and HTTP.

A write is checked when it is applied, because the node that admits it may lag. A transaction must stay within one slot
in both branches. A range deletion outside a transaction covers one shard.
"""

from libc.stdint cimport uint8_t, uint16_t

from fastkv._core.codes cimport FrameFlag, Opcode, Status
from fastkv._core.cursor cimport Cursor, cursor_init
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.limits cimport KEY_WORK
from fastkv._core.log.txn_codec cimport (
    Compare, ScanStep, Step, TxnHeader, read_command_step, read_compare, read_get_step, read_scan_step, read_step,
    read_txn_header,
)
from fastkv._core.operations cimport Argument, Command, Operation, has_key
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.result cimport Result
from fastkv._core.state.shards.slots cimport MANY_SLOTS, NO_SLOT, SLOT_BYTES, hash_slot, join_slots

from fastkv.model.shard_map import slot_of_range


cdef bint is_served(Keyspace keys, const Operation* operation, const Command* command, Result* result) except -1:
    cdef int slot = NO_SLOT
    add_command(keys, operation, command, &slot)
    if operation.argument == Argument.RANGE_END and slot == MANY_SLOTS:
        slot, result.flags = NO_SLOT, FrameFlag.ONE_SHARD if keys.slots.is_partial else 0
    result.status = Status.SHARDED if operation.opcode == Opcode.LEASE else keys.slots.status_of(slot)
    if result.status == Status.MOVED:
        keys.payload.clear()
        keys.payload.put_u16(<uint16_t>slot)
        result.payload, result.payload_len = keys.payload.data, SLOT_BYTES
    return result.status == Status.OK


cdef int add_range(Key start, Key end, int* slot) except -1:
    found = slot_of_range(key_bytes(start), key_bytes(end))
    slot[0] = MANY_SLOTS if found is None else join_slots(slot[0], found)
    return 0


cdef int add_command(Keyspace keys, const Operation* operation, const Command* command, int* slot) except -1:
    if operation.argument == Argument.STEPS:
        add_transaction(keys, command, slot)
    elif operation.argument == Argument.RANGE_END:
        add_range(Key(command.key, command.key_len), Key(command.value, command.value_len), slot)
    elif has_key(operation):
        slot[0] = join_slots(slot[0], hash_slot(Key(command.key, command.key_len)))
    return 0


cdef int add_transaction(Keyspace keys, const Command* txn, int* slot) except -1:
    cdef TxnHeader header
    cdef Compare compare
    cdef Command command
    cdef Cursor cursor
    cdef ScanStep scan
    cdef Step step
    cdef const uint8_t* key = NULL
    cdef uint16_t key_len = 0
    cdef int _
    cursor_init(&cursor, txn.value, txn.value_len)
    read_txn_header(&cursor, &header)
    for _ in range(header.compares):
        keys.spend(KEY_WORK // 8)
        read_compare(&cursor, txn.db, &compare)
        if compare.is_range:
            add_range(Key(compare.key, compare.key_len), Key(compare.end, compare.end_len), slot)
        else:
            slot[0] = join_slots(slot[0], hash_slot(Key(compare.key, compare.key_len)))
    for _ in range(header.then + header.otherwise):
        keys.spend(KEY_WORK // 8)
        read_step(&cursor, txn.db, &step)
        if step.opcode == Opcode.GET:
            read_get_step(&step, &key, &key_len)
            slot[0] = join_slots(slot[0], hash_slot(Key(key, key_len)))
        elif step.opcode == Opcode.SCAN:
            read_scan_step(&step, &scan)
            add_range(Key(scan.start, scan.start_len), Key(scan.end, scan.end_len), slot)
        else:
            add_command(keys, read_command_step(&step, &command), &command, slot)
    return 0
