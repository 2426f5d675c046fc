"""The operations that move writers between the two clusters of a mirror link.

No operation keeps a journal. Each derives its next step from the topics' mirror records, and changes them by
compare-and-set, so it can be interrupted anywhere and run again.
"""
