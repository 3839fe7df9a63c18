"""Redis commands between a node and the leader. Start with `command_path`."""
