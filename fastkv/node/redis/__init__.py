"""Redis commands between a node and the leader. Start with `requests.write_path`, and then `command_path`."""
