"""How queues, Streams, Connect and mirroring find, read and write the topics that they rely on."""
