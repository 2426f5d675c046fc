"""A certificate is a warning for its last 30 days, or the last quarter of its lifetime if that is less."""

import pytest

from streamctl.reports.certificates import expiry_problems
from streamkeep_proto.v1.settings_pb2 import DescribedSetting

DAY_MS = 86_400_000
NOW_MS = 20_000 * DAY_MS


def found(*settings):
    return list(expiry_problems("broker", {1: {each.name: each for each in settings}}, NOW_MS))


def file(name, lifetime_days, days_left):
    end_ms = NOW_MS + round(days_left * DAY_MS)
    validity = {"not_before_ms": end_ms - lifetime_days * DAY_MS, "not_after_ms": end_ms}
    return DescribedSetting(name=name, value="/tls/file", validity=validity)


@pytest.mark.parametrize(("lifetime_days", "due_days"), [(3_650, 30), (365, 30), (90, 22.5), (1, 0.25)])
@pytest.mark.parametrize(
    ("name", "code"), [("tls_certificate_file", "certificate-expiring"), ("tls_ca_file", "ca-expiring")]
)
def test_the_warning_begins_at_the_shorter_of_both_times(name, code, lifetime_days, due_days):
    assert not found(file(name, lifetime_days, due_days + 0.01))
    assert [each.code for each in found(file(name, lifetime_days, due_days))] == [code]


def test_listeners_with_one_certificate_share_a_warning_which_stays_after_the_end():
    (warning,) = found(*(file(f"{each}tls_certificate_file", 365, -3) for each in ("", "listeners.kafka.")))
    assert "expired 3 d ago" in warning.problem
    assert "(tls_certificate_file, listeners.kafka.tls_certificate_file)" in warning.problem
