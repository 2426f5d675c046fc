"""Work queues: groups whose members lease single records of a topic instead of owning partitions.

`reader` fetches the topic, `hosted` runs one queue, and `queues` manages all queues of one
`__consumer_offsets` partition. The other modules do no I/O.
"""
