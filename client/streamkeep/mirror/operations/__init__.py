"""The operations that move producers between the two clusters of a mirror link: switchover, failover and
failback, and a drill that rehearses them.

No operation records its own progress. Each derives its next step from the mirror state in the topics'
metadata, and changes that state by compare-and-set, so it can be interrupted anywhere and run again.
"""
