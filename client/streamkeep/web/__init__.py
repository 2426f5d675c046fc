"""What the HTTP servers of the console and the schema registry share. It is not public API."""
