"""Applies ACLs and quotas to the calls that a server receives, on any wire, and keeps the audit log."""
