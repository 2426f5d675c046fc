"""A short run of the Kafka fuzzer. Each target must reach both its accepting and its refusing paths."""

from tests.support.kafka.fuzzer import fuzz_batches, fuzz_codec, fuzz_connections, fuzz_logins


def test_a_damaged_request_is_decoded_or_malformed():
    counts = fuzz_codec(seed=1)

    assert counts["requests decoded"] and counts["requests malformed"]


def test_a_damaged_batch_is_refused_or_converted_faithfully():
    counts = fuzz_batches(seed=1, inputs=1_000)

    assert counts["batches converted"] and counts["batches refused"]


def test_damaged_sasl_tokens_log_nobody_in():
    counts = fuzz_logins(seed=1, inputs=30)

    assert counts["logins challenged"] and counts["logins refused"] == 30


def test_a_misbehaving_client_harms_only_its_own_connection():
    counts = fuzz_connections(seed=1)

    assert counts["requests answered"] and counts["requests closed"]
    assert counts["transactional Produce accepted"] and counts["transactional EndTxn accepted"]
