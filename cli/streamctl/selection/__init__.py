"""Parses the topics, partitions and offsets that a user names, and looks them up in the cluster."""
