"""From files to rows: formats, and tracking how far each file has been read."""
