"""The process and its operating system: limits, memory, signals and systemd."""
