"""The broker's part in mirroring: the mirror state of partitions, their cuts, and the frames they store."""
