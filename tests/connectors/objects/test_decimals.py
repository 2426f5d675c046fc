"""A restarted sink learns its decimal types from the files in the bucket."""

import io

import pyarrow as pa
import pyarrow.parquet as pq

from tests.unit.connectors.files.test_folder_types import Lake


def test_a_new_file_gets_the_scale_of_the_earlier_ones(s3):
    s3.create_bucket("decimals")
    lake = Lake("s3://decimals/raw", options=s3.options, credentials=s3.credentials, partition_by=("day",))
    lake.flush({"price": "19.99"}, "price=decimal(38,2)")
    lake.flush({"price": "20"})
    schemas = [pq.read_schema(io.BytesIO(each)) for each in s3.objects("decimals").values()]
    assert [each.field("price").type for each in schemas] == [pa.decimal128(38, 2)] * 2
