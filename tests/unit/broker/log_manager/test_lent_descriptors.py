"""Connections may use the descriptors that logs do not, and the two never exceed the limit together."""

from contextlib import ExitStack, suppress

import pytest

from streamkeep_broker.log.segment.file_cache import FileCache
from streamkeep_common.seams import RpcError
from streamkeep_common.seams.real.disk import RealDisk
from streamkeep_common.server.admission import Admission, descriptor_share
from streamkeep_common.server.metrics import Metrics

LIMIT, LOG_FILES = 256, 128
OWN = descriptor_share(LIMIT, LOG_FILES).limit


@pytest.mark.parametrize(("open_before", "lent"), [(0, 96), (40, 48), (LOG_FILES, 0)])
async def test_logs_lend_what_they_do_not_need_and_get_it_back(tmp_path, open_before, lent):
    cache = FileCache(RealDisk(), capacity=LOG_FILES)
    admission = Admission(Metrics(), open_file_limit=LIMIT, log_files=cache)
    files = [cache.open(tmp_path / str(each), create=True) for each in range(LOG_FILES)]

    def open_after_using(count):
        for each in files[:count]:
            each.size()
        return cache.open_files

    open_after_using(open_before)
    with ExitStack() as connections:
        admitted = 0
        with suppress(RpcError):
            while admitted < LIMIT:
                connections.callback(admission.admit("default", "User:ads"))
                admitted += 1
        assert admitted == OWN + lent
        assert open_after_using(LOG_FILES) == LOG_FILES - lent
        connections.callback(admission.admit("default", "User:operator"))
    assert open_after_using(LOG_FILES) == LOG_FILES
    cache.close_idle()
