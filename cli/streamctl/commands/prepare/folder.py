"""Writes a cluster's folder on the workstation: the CA, the admin's files, and a folder for each machine.

Every step adds only what is missing, so an interrupted run can be repeated, and an operator's edits stay.
"""

from __future__ import annotations

import secrets
import shlex
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from itertools import chain
from pathlib import Path
from typing import Final

from cryptography import x509

from streamctl.commands.prepare.plan import KEYS_FILE, Plan
from streamctl.errors import CommandError
from streamkeep_common.settings.toml_file import TomlError, read_toml
from streamkeep_local.certificates import Authority, write_private

LIFETIME: Final = timedelta(days=365)
PLAN_FILE: Final = "cluster.toml"

_TEMPLATES: Final = Path(__file__).parents[2] / "data" / "machines"
_USAGES: Final = {
    "admin": [x509.OID_CLIENT_AUTH],
    "backup": [x509.OID_CLIENT_AUTH],
    "server": [x509.OID_SERVER_AUTH, x509.OID_CLIENT_AUTH],
    "console": [x509.OID_SERVER_AUTH, x509.OID_CLIENT_AUTH],
    "registry": [x509.OID_SERVER_AUTH, x509.OID_CLIENT_AUTH],
    "gateway": [x509.OID_SERVER_AUTH],
}
"""The extended key usages of each certificate. The gateway only ever acts with its callers' credentials."""


def read_plan(path: Path) -> Plan | None:
    """Return what the folder was prepared for, or None if it is absent or empty. Raises CommandError."""
    try:
        return Plan.decode(read_toml(path / PLAN_FILE))
    except FileNotFoundError:
        if path.exists() and any(path.iterdir()):
            raise CommandError(f"{path} is not empty, and has no {PLAN_FILE}; name a new folder") from None
        return None
    except (TomlError, ValueError) as error:
        raise CommandError(f"{path / PLAN_FILE} is invalid: {error}") from None


class Folder:
    """A cluster's folder. Only a new one gets a CA. Raises CommandError if the CA is unusable.

    With `updates`, variables, certificates and bucket keys that differ from the plan are replaced. Otherwise
    they are listed in `kept`.
    """

    def __init__(self, path: Path, *, is_new: bool = False, updates: bool = False) -> None:
        self.path = path
        self.written: list[Path] = [path / "ca.crt", path / "ca.key"] if is_new else []
        self.kept: list[Path] = []
        self._updates = updates
        try:
            self.authority = Authority(path, create_as="Streamkeep CA" if is_new else None)
        except FileNotFoundError as error:
            raise CommandError(
                f"{error.filename} is missing. The cluster trusts only its own CA, so name the folder that "
                "has it, or put the file back"
            ) from None
        except ValueError as error:
            raise CommandError(f"the CA in {path} cannot be used: {error}") from None
        if self.authority.expires < datetime.now(UTC):
            raise CommandError(f"the CA in {path} expired on {self.authority.expires:%Y-%m-%d}; replace it")

    def machine(self, number: int) -> Path:
        return self.path / f"machine-{number}"

    def prepare(self, plan: Plan, *, bucket_keys: bytes | None) -> None:
        if not (self.path / PLAN_FILE).exists() or read_plan(self.path) != plan:
            self._write(self.path / PLAN_FILE, plan.encode().encode())
        self._certify(self.path, "admin")
        if plan.needs_provisioning:
            self._add(self.path / "provision.sh", _template("provision.sh"))
        if plan.console or plan.registry:
            self._add(self.path / "admin.password", _new_password())
        for number in plan.numbers:
            self._prepare_machine(plan, number)
            if bucket_keys is not None:
                self._set(self.machine(number) / KEYS_FILE, bucket_keys)
            elif plan.tier_credentials.endswith(KEYS_FILE):
                self._share(self.machine(number) / KEYS_FILE, None)

    def renew(self) -> None:
        """Renew the certificates that the CA has issued, and list the others in `kept`."""
        for path in sorted([*self.path.glob("*.crt"), *self.path.glob("machine-*/*.crt")]):
            if path.name != "ca.crt":
                try:
                    (self.written if self.authority.renew(path, LIFETIME) else self.kept).append(path)
                except ValueError:
                    raise _not_a_certificate(path) from None

    def _prepare_machine(self, plan: Plan, number: int) -> None:
        folder = self.machine(number)
        folder.mkdir(mode=0o700, exist_ok=True)
        self._set_variables(folder / "machine.env", plan.variables(number))
        self._share(folder / "ca.crt", self.authority.ca_file.read_bytes())
        for name in ("server", *plan.services(number)):
            self._certify(folder, name, _alternative_name(plan.hosts[number - 1]))
        if {"console", "registry"} <= set(plan.services(number)):
            self._share(folder / "console.password", _new_password())
        for name in ("streamkeep.toml", *plan.units(number), "install.sh"):
            self._share(folder / name, _template(name))

    def _certify(self, folder: Path, name: str, *names: x509.GeneralName) -> None:
        path = folder / f"{name}.crt"
        if not path.exists() or (self._lacks(path, names) and self._may_replace(path)):
            self.written += self.authority.issue(
                name, names=names, usages=_USAGES[name], lifetime=LIFETIME, folder=folder
            )

    def _lacks(self, path: Path, names: Sequence[x509.GeneralName]) -> bool:
        """Return whether the CA has issued this certificate for another address."""
        try:
            found = x509.load_pem_x509_certificate(path.read_bytes())
        except ValueError:
            raise _not_a_certificate(path) from None
        lists = (it.value for it in found.extensions if isinstance(it.value, x509.SubjectAlternativeName))
        return self.authority.has_issued(found) and not {*names} <= {*chain(*lists)}

    def _share(self, path: Path, default: bytes | None) -> None:
        """Add a file that is the same on all machines. It is copied, with any edits, if one has it."""
        source = min(self.path.glob(f"machine-*/{path.name}"), default=None)
        if (data := source.read_bytes() if source else default) is None:
            raise CommandError(f"{path} is missing, and no other machine has a copy; put it back")
        self._add(path, data)

    def _set_variables(self, path: Path, variables: Mapping[str, str]) -> None:
        """Append the missing variables to an environment file, and update the others if that is allowed."""
        wanted = {name: f"{name}={shlex.quote(value)}" for name, value in variables.items()}
        lines = path.read_text(encoding="utf-8").splitlines() if path.exists() else []
        present = {_variable_in(line) for line in lines}
        if missing := [line for name, line in wanted.items() if name not in present]:
            lines += missing
            self._write(path, _joined(lines))
        if (updated := [wanted.get(_variable_in(line), line) for line in lines]) != lines:
            self._set(path, _joined(updated))

    def _add(self, path: Path, data: bytes) -> None:
        if not path.exists():
            self._write(path, data)

    def _set(self, path: Path, data: bytes) -> None:
        self._add(path, data)
        if path.read_bytes() != data and self._may_replace(path):
            self._write(path, data)

    def _may_replace(self, path: Path) -> bool:
        """Return whether an outdated file is to be replaced, and otherwise list it in `kept`."""
        if not self._updates:
            self.kept.append(path)
        return self._updates

    def _write(self, path: Path, data: bytes) -> None:
        write_private(path, data, mode=0o700 if path.suffix == ".sh" else 0o600)
        if path not in self.written:
            self.written.append(path)


def _not_a_certificate(path: Path) -> CommandError:
    return CommandError(f"{path} is not a PEM certificate; restore or remove it")


def _template(name: str) -> bytes:
    return (_TEMPLATES / name).read_text(encoding="utf-8").encode()  # with Linux's line ends on any system


def _variable_in(line: str) -> str:
    return line.partition("=")[0].strip()


def _joined(lines: list[str]) -> bytes:
    return "".join(f"{line}\n" for line in lines).encode()


def _new_password() -> bytes:
    return f"{secrets.token_urlsafe()}\n".encode()


def _alternative_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(host))
    except ValueError:
        return x509.DNSName(host)
