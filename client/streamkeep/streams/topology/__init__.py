"""Turns the steps that a program declares into tasks and topics. This package performs no I/O."""
