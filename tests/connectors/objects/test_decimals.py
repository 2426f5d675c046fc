"""A restarted sink learns its decimal types from the bucket's catalog, or else from its files."""

import io

import pyarrow as pa
import pyarrow.parquet as pq

from streamkeep_common.seams.buckets.library import open_store
from tests.unit.connectors.files.test_folder_types import Lake


def test_a_new_file_gets_the_scale_of_the_earlier_ones(s3):
    s3.create_bucket("decimals")
    lake = Lake("s3://decimals/raw", options=s3.options, credentials=s3.credentials, partition_by=("day",))
    lake.flush({"price": "19.99"}, "price=decimal(38,2)")
    lake.flush({"price": "20"})
    open_store("s3://decimals/raw", s3.options | s3.credentials, client={}, retries=0).delete(
        ".columns/orders/parquet/00000001"
    )
    lake.flush({"price": "21"})
    files = [data for key, data in s3.objects("decimals").items() if key.endswith(".parquet")]
    schemas = [pq.read_schema(io.BytesIO(each)) for each in files]
    assert [each.field("price").type for each in schemas] == [pa.decimal128(38, 2)] * 3
