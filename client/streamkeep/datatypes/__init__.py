"""The column types that tables, SQL, the console and Connect share. See docs/internals/tables.md.

It is internal, and imports nothing itself, so that each user loads only the libraries that it needs.
"""
