"""Measures the links and disks of this broker, for the coordinator to judge, and notices being cut off."""
