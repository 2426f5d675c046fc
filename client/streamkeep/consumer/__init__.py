"""The consumer. `consumer.py` has the public class, and `member.py` the internal API behind it.
`partition_reader.py` decides which records are returned, and `fetcher.py` and `fetch_link.py` do the I/O that
supplies it with batches.

fetch_link (a stream) → partition_reader (buffer, credit) → fetcher (round-robin over partitions)
                                                                ↓ batches of bytes
    application ← consumer ← member ← interceptors ← decoding (serializers; skipped for plain bytes)
"""
