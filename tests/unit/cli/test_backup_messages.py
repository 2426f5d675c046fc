"""The backup commands say what matters where it is read, and blame the right option."""

from click.testing import CliRunner

from streamctl.commands.backup import _expiry, _show_plan
from streamctl.main import cli
from streamkeep.backup import BackupInfo, RestoreReport, findings
from streamkeep_common.seams.real.clock import RealClock


def plan_with(acls, capsys):
    backup = BackupInfo("last", RealClock().now_ms() - 3 * 3_600_000, size_bytes=5 << 20)
    details = [findings.EXPIRED(), *(findings.ACL_ADDED(item=f"rule-{each}") for each in range(acls))]
    _show_plan(RestoreReport(backup, topics=["orders"], acls=acls, details=details), skip=0)
    return capsys.readouterr().err.splitlines()


def test_a_plan_begins_with_the_backups_age_and_size_and_ends_with_its_warnings(capsys):
    few, many = plan_with(2, capsys), plan_with(200, capsys)
    for lines in (few, many):
        assert "made 3 h ago, 5.0 MiB" in lines[0] and lines[-1].startswith("warning:")
    assert "rule-1" in few[-2] and "200 ACLs" in many[-2] and len(many) < len(few)


def test_a_backup_that_the_bucket_has_kept_past_its_expiry_is_not_listed_as_expired():
    shown = [_expiry(BackupInfo("last", 1, expires_ms=2, problem=each)) for each in ("", "lacks an object")]
    assert shown == ["any time", "expired"]


def test_a_copy_names_the_destinations_option_if_that_has_no_keys(tmp_path):
    (keys := tmp_path / "keys").write_text("# none\n")
    words = ["backup", "copy", tmp_path.as_uri(), "s3://vault", "--destination-credentials", str(keys)]
    result = CliRunner().invoke(cli, [*words, "--destination-options", "endpoint=http://127.0.0.1:1"])
    assert result.exit_code == 2
    assert "--destination-credentials" in result.stderr and "tier_credentials" not in result.stderr
