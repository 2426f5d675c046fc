"""The `postgres` source: tables and their changes, by logical replication. See docs/connect-postgres.md."""
