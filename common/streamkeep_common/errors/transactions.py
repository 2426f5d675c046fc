"""What went wrong with a transaction."""

from __future__ import annotations

from streamkeep_common.errors.base import StreamkeepError
from streamkeep_proto.v1 import errors_pb2


class TransactionHostUnavailableError(StreamkeepError):
    code = errors_pb2.TRANSACTION_HOST_UNAVAILABLE
    retriable = True
    advice = "Another broker takes over in a moment: try again. `streamctl cluster health` tells more."


class ConcurrentTransactionsError(StreamkeepError):
    code = errors_pb2.CONCURRENT_TRANSACTIONS
    retriable = True
    advice = "Try again; `streamctl transaction describe` shows which markers are missing."


class TransactionAbortedError(StreamkeepError):
    code = errors_pb2.TRANSACTION_ABORTED
    advice = "Nothing of it takes effect: do its work again in a new transaction."


class InvalidTransactionStateError(StreamkeepError):
    code = errors_pb2.INVALID_TRANSACTION_STATE
    advice = "A producer with a transactional_id sends inside `producer.transaction()`, one at a time."


class UnknownTransactionalIdError(StreamkeepError):
    code = errors_pb2.UNKNOWN_TRANSACTIONAL_ID
    advice = "It was never used, or it has expired: `streamctl transaction list` shows all."


class UnstableOffsetsError(StreamkeepError):
    code = errors_pb2.UNSTABLE_OFFSETS
    retriable = True
    advice = "Try again when the transaction has ended, or end it with `streamctl transaction abort`."


class TransactionOutcomeUnknownError(StreamkeepError):
    code = errors_pb2.TRANSACTION_OUTCOME_UNKNOWN
    advice = (
        "It takes effect as a whole or not at all. Call commit() again to learn which, or start a new "
        "producer with the same transactional_id and a new consumer."
    )
