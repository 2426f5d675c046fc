"""Applies ACLs and quotas to a server's incoming gRPC and direct TCP calls, and writes the audit log."""
