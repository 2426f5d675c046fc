"""A log directory's journal, which makes small appends to many logs durable with one write.

It is a redo log for the ends of segment files. Only a starting broker and the offline tools read it.
`directories.journal_writer` decides what to write.
"""
