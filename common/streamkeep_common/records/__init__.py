"""Encodes, compresses, validates and decodes record batches.

A batch stores its records in columns: one list of keys, one of values, and so on. A frame is a batch as
stored in the log, with a fixed-size header. records.proto describes the format.

This package performs no I/O.
"""

from streamkeep_common.records.check import check_produced_batch
from streamkeep_common.records.codecs import CODEC_MASK, Codec, codec_of, compress, decompress
from streamkeep_common.records.decode import RecordColumns, decode_batch
from streamkeep_common.records.encode import EncodedBatch, encode_batch
from streamkeep_common.records.frame import (
    CONTROL,
    FRAME_HEADER_BYTES,
    LOG_APPEND_TIME,
    TRANSACTIONAL,
    FrameHeader,
    batch_to_frame,
    pack_header,
    produced_values,
    records_crc,
    stamp,
    unpack_header,
    verify_batch,
    verify_records,
)
from streamkeep_common.records.timestamps import Timestamps

__all__ = [
    "CODEC_MASK",
    "CONTROL",
    "FRAME_HEADER_BYTES",
    "LOG_APPEND_TIME",
    "TRANSACTIONAL",
    "Codec",
    "EncodedBatch",
    "FrameHeader",
    "RecordColumns",
    "Timestamps",
    "batch_to_frame",
    "check_produced_batch",
    "codec_of",
    "compress",
    "decode_batch",
    "decompress",
    "encode_batch",
    "pack_header",
    "produced_values",
    "records_crc",
    "stamp",
    "unpack_header",
    "verify_batch",
    "verify_records",
]
