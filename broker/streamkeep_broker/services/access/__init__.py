"""What each RPC of a broker requires. A test holds this to the table in docs/authorization.md."""
