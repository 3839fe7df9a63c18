"""Who a caller is, and what it may do: authentication, logins, rate limits and the audit log."""
