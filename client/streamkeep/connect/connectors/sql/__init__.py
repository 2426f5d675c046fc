"""The `sql` sink: records as rows of a database. See docs/connect-sql.md."""
