"""Tasks and their operators. Pure: batches and the time come in, records to write and offsets go out."""
