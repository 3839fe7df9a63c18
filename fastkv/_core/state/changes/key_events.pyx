"""The names of the events of keyspace notifications."""

EVENT_NAMES = {
    int(event): event.name[len("EVENT_"):].lower().replace("xgroup_", "xgroup-").replace("json_", "json.").encode()
    for event in KeyEvent
}
