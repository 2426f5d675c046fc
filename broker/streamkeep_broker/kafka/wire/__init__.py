"""Kafka's wire format: the codec, and one module of message declarations per family of APIs.

This package performs no I/O.
"""
