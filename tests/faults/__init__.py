"""Faults on real processes: crashes at every system call, failing and full disks, and the order of syncs and sends."""
