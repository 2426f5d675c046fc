"""The operations that move writers between the two clusters of a mirror link.

No operation keeps a journal. Each derives its next step from the mirror state in the topics' metadata, and
changes that state by compare-and-set, so it can be interrupted anywhere and run again.
"""
