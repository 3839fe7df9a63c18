"""Users and roles in the terms of Redis' ACL."""
