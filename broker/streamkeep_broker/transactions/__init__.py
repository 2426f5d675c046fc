"""Transactions at their host: their state machine, its storage, and the markers that end them."""
