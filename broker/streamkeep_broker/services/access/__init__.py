"""The permissions that each broker RPC requires, as documented in docs/reference/access-control.md."""
