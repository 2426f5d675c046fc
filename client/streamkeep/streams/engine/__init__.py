"""Stream tasks and the operators that run their steps. They do no I/O: they take fetched batches and the
current time, and return the records and offsets to commit.
"""
