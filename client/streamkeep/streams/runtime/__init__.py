"""Runs the tasks of a streams application against a cluster.

User functions and operators run in the thread that called `App.run`. All communication with the cluster runs
on the background event loop of `streamkeep.blocking`, so a slow function never causes a session timeout.
"""
