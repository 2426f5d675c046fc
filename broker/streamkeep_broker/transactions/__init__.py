"""The transaction coordinator (called the transaction host here): its state machine, storage and markers."""
