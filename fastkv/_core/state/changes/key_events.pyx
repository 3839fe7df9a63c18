"""The names of the events of keyspace notifications."""

EVENT_NAMES = {
    int(event): event.name.removeprefix("EVENT_").lower().replace("xgroup_", "xgroup-").encode() for event in KeyEvent
}
