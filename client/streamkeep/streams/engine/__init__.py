"""Stream tasks and the operators that run their steps. They take fetched batches and the current time, and
return the records and offsets to commit. This package performs no I/O.
"""
