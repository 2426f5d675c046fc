"""Periodic jobs: their declarations, their ticks, and the timetable that a queue's workers share.

`streamkeep.queues.scheduler` runs them, and docs/internals/queues.md explains the design.
"""
