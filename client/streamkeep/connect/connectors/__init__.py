"""The ready-made connectors. Each is an entry point of the group `streamkeep.connectors`."""
