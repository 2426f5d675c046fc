"""Learns the types of a folder's Parquet files from the footers of the oldest and the newest ones."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection

from streamkeep.connect.connectors.files.writing.destination import Destination, Listed
from streamkeep.connect.connectors.files.writing.folder_decimals import FolderDecimals
from streamkeep.connect.connectors.files.writing.parquet_format import footer_size, read_footer
from streamkeep.datatypes.declarations import ColumnType
from streamkeep_common.limits import KIB, MIB

log = logging.getLogger(__name__)

_MAX_LISTED = 20_000
_FILES_AT_EACH_END = 32
_PARALLEL_READS = 8
_USUAL_FOOTER_BYTES = 64 * KIB
_MAX_FOOTER_BYTES = 16 * MIB


async def survey(
    destination: Destination, folder: str, declared: Collection[str], undeclared: ColumnType
) -> FolderDecimals:
    files = sorted(await destination.parquet_files(folder, _MAX_LISTED))
    sample = [each for each in {*files[:_FILES_AT_EACH_END], *files[-_FILES_AT_EACH_END:]} if each.size]
    decimals = FolderDecimals(declared, undeclared)
    for start in range(0, len(sample), _PARALLEL_READS):
        some = sample[start : start + _PARALLEL_READS]
        await asyncio.gather(*(_add_file(decimals, destination, each) for each in some))
    if len(files) > 2 * _FILES_AT_EACH_END:
        decimals.add_unread_files()
    return decimals


async def _add_file(decimals: FolderDecimals, destination: Destination, file: Listed) -> None:
    end = await destination.read_end(file, _USUAL_FOOTER_BYTES)
    if len(end) < (size := footer_size(end)) <= _MAX_FOOTER_BYTES:
        end = await destination.read_end(file, size)
    try:
        columns, is_scaled_by_file = read_footer(end)
    except ValueError as error:
        log.warning("cannot read the column types of %r: %s", file.name, error)
    else:
        decimals.add(columns, is_scaled_by_file=is_scaled_by_file)
