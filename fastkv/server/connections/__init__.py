"""What applies to the clients of all APIs: their list, memory, idle time and revocation."""
