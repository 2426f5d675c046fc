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

from streamctl.commands.prepare.plan import KEYS_FILE, URL_FILE, VAULT_KEYS_FILE, Plan
from streamctl.commands.prepare.reading import PLAN_FILE, read_plan, read_variables
from streamctl.commands.prepare.templates import is_unedited, render, template
from streamctl.errors import CommandError
from streamkeep_common.settings.toml_file import TomlError, read_toml
from streamkeep_local.certificates import Authority, write_private

LIFETIME: Final = timedelta(days=365)

_NO_URL: Final = b"# This machine has no check of its own. To make it report, replace this line with a URL.\n"
_USAGES: Final = {
    "admin": [x509.OID_CLIENT_AUTH],
    "backup": [x509.OID_CLIENT_AUTH],
    "monitor": [x509.OID_CLIENT_AUTH],
    "server": [x509.OID_SERVER_AUTH, x509.OID_CLIENT_AUTH],
    "console": [x509.OID_SERVER_AUTH, x509.OID_CLIENT_AUTH],
    "registry": [x509.OID_SERVER_AUTH, x509.OID_CLIENT_AUTH],
    "gateway": [x509.OID_SERVER_AUTH],
}
"""The extended key usages of each certificate. The gateway only ever acts with its callers' credentials."""


class Folder:
    """A cluster's folder. Only a new one gets a CA. Raises CommandError if the CA is unusable.

    With `updates`, variables, certificates, secrets, units and scripts that differ from the plan are
    replaced. Otherwise they are listed in `kept`. A unit or a script that somebody has edited always stays.
    """

    def __init__(self, path: Path, *, is_new: bool = False, updates: bool = False) -> None:
        self.path = path
        self.written: list[Path] = [path / "ca.crt", path / "ca.key"] if is_new else []
        self.kept: list[Path] = []
        self.edited: list[Path] = []
        """The units and scripts that `updates` would have replaced, had they not been edited."""
        self.replaced_units: list[Path] = []
        self.has_new_addresses = False
        """Whether a machine's own address has changed, so that its units must be restarted."""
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

    def prepare(self, plan: Plan, *, given_secrets: Mapping[str, bytes]) -> None:
        """Write what is missing. `given_secrets` has the files that the options named, by their new names."""
        self._refuse_initial_members(plan)
        if not (self.path / PLAN_FILE).exists() or read_plan(self.path) != plan:
            self._write(self.path / PLAN_FILE, plan.encode().encode())
        self._certify(self.path, "admin")
        if plan.needs_provisioning:
            self._generate(self.path / "provision.sh", plan)
        if plan.console or plan.registry:
            self._add(self.path / "admin.password", _new_password())
        for number in plan.numbers:
            self._prepare_machine(plan, number)
            for name in _secret_files(plan, number):
                if name in given_secrets:
                    self._set(self.machine(number) / name, given_secrets[name])
                else:
                    self._share(self.machine(number) / name, None)
        if plan.monitor:
            self._assign_urls(plan, given_secrets.get(URL_FILE, b"").splitlines(keepends=True))

    def _assign_urls(self, plan: Plan, given: Sequence[bytes]) -> None:
        """Give each monitor a check of its own, or none. A shared one would follow the latest report."""
        paths = [
            self.machine(number) / URL_FILE for number in plan.numbers if "monitor" in plan.services(number)
        ]
        if not given and not paths[0].exists():
            raise CommandError(f"{paths[0]} is missing; put it back, or pass --monitor-url-file")
        urls = given or [each.read_bytes() if each.exists() else _NO_URL for each in paths]
        for place, path in enumerate(paths):
            is_own = place < len(urls) and urls[place] not in urls[:place]
            self._set(path, urls[place] if is_own else _NO_URL)

    def renew(self) -> None:
        """Renew the certificates that the CA has issued, and list the others in `kept`."""
        for path in sorted([*self.path.glob("*.crt"), *self.path.glob("machine-*/*.crt")]):
            if path.name != "ca.crt":
                try:
                    (self.written if self.authority.renew(path, LIFETIME) else self.kept).append(path)
                except ValueError:
                    raise _not_a_certificate(path) from None

    def _refuse_initial_members(self, plan: Plan) -> None:
        """Raise CommandError if a new coordinator would inherit the members with which the cluster began."""
        source = min(self.path.glob("machine-*/streamkeep.toml"), default=None)
        if source is None or all(self.machine(number).exists() for number in plan.coordinators):
            return
        try:
            section = read_toml(source).get("coordinator", {})
        except TomlError as error:
            raise CommandError(f"{source} is invalid: {error}") from None
        if isinstance(section, dict) and section.get("initial_members"):
            raise CommandError(
                f"{source} has initial_members, with which a new machine would not join the cluster. "
                "Remove that line, which a cluster no longer needs once it exists, and run this again"
            )

    def _prepare_machine(self, plan: Plan, number: int) -> None:
        folder = self.machine(number)
        folder.mkdir(mode=0o700, exist_ok=True)
        address = read_variables(folder / "machine.env").get("ADDRESS", plan.address(number))
        self.has_new_addresses |= self._updates and address != plan.address(number)
        self._set_variables(folder / "machine.env", plan.variables(number))
        self._share(folder / "ca.crt", self.authority.ca_file.read_bytes())
        for name in ("server", *plan.services(number)):
            self._certify(folder, name, _alternative_name(plan.hosts[number - 1]))
        if {"console", "registry"} <= set(plan.services(number)):
            self._share(folder / "console.password", _new_password())
        self._share(folder / "streamkeep.toml", template("streamkeep.toml").encode())
        scripts = ["install.sh", *(["monitor.py"] if "monitor" in plan.services(number) else [])]
        for name in (*plan.units(number), *scripts):
            self._generate(folder / name, plan)

    def _generate(self, path: Path, plan: Plan) -> None:
        """Add a unit or a script, with another machine's edits, or bring an unedited one up to date."""
        wanted, is_present = render(path.name, plan), path.exists()
        self._share(path, wanted)
        if (found := path.read_bytes()) == wanted:
            return
        # The scripts of 0.7.0 would give the monitor neither its key nor its role.
        is_needed = plan.monitor and path.suffix == ".sh"
        if not is_unedited(path.name, found):
            if self._updates or is_needed:
                self.edited.append(path)
        elif not is_present or is_needed or self._may_replace(path):
            self._write(path, wanted)
            if is_present and path.suffix == ".service":
                self.replaced_units.append(path)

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


def _secret_files(plan: Plan, number: int) -> list[str]:
    is_needed = {
        KEYS_FILE: plan.tier_credentials.endswith(KEYS_FILE),
        VAULT_KEYS_FILE: plan.vault_credentials.endswith(VAULT_KEYS_FILE) and number == 1,
    }
    return [name for name in is_needed if is_needed[name]]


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
