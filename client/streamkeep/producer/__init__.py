"""The producer. `producer.py` has the public class, and `sender.py` and `produce_link.py` do the I/O. The
modules that make decisions (accumulator, sequencer, dispatch, answers) do none.

Producer → accumulator (queues of batches) → dispatch (builds requests) → produce_link (a stream)
   ↑            ↑ sequencer (idempotence, ordering)                            ↓ responses
 encoding       delivery (outcomes) ←―――――――――――――――― sender (leaders, retries, timeouts) ←――――
 (interceptors, then serializers; skipped for plain bytes)
"""
