"""The transaction host: its state machine, storage and markers."""
