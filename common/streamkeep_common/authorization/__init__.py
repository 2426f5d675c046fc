"""Evaluates ACLs and quotas. `streamkeep_common.access` applies the results to calls.

This package performs no I/O.
"""
