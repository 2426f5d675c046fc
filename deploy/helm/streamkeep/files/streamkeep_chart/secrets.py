"""Creates the secrets that a release lacks, and renews its certificates.

Helm does not own these secrets, so they outlive the release, as its volumes do.
"""

from __future__ import annotations

from datetime import datetime
from secrets import token_urlsafe

from streamkeep_chart import certificates
from streamkeep_chart.kubernetes import Namespace, secret_data, secret_files, unmanaged
from streamkeep_chart.plan import JobError, Plan

TLS = "kubernetes.io/tls"


def issue_certificates(plan: Plan, namespace: Namespace, now: datetime, *, allow_new_ca: bool) -> None:
    """Raises JobError, before it changes anything, if the certificates in use are from another CA."""
    ca_name = f"{plan.name}-ca"
    ca: certificates.Files = secret_files(namespace.get("secrets", ca_name))
    found = {each.secret: namespace.get("secrets", each.secret) for each in plan.certificates}
    foreign = [
        name
        for name, secret in found.items()
        if secret and (not ca or secret_files(secret).get("ca.crt") != ca["tls.crt"])
    ]
    if foreign and not allow_new_ca:
        raise JobError(
            f"the secret {foreign[0]} is from a CA that is not in the secret {ca_name}. Restore {ca_name}, "
            "or set certificates.allowNewCa=true for one upgrade and give all clients the new CA"
        )
    if not ca:
        ca = certificates.new_ca(f"{plan.name} CA", now)
        namespace.save("secrets", {**unmanaged(plan, ca_name), "type": TLS, "data": secret_data(ca)})
        print(f"Created a CA in the secret {ca_name}.")
    for each in plan.certificates:
        secret = found[each.secret]
        is_ours = secret is not None and each.secret not in foreign
        if is_ours and certificates.is_current(secret_files(secret), each.names, now):
            continue
        data = secret_data(certificates.issue(ca, each.role, each.names, now))
        namespace.save("secrets", {"type": TLS, **(secret or unmanaged(plan, each.secret)), "data": data})
        print(f"Issued the certificate in the secret {each.secret}.")
    published = namespace.get("configmaps", ca_name) or unmanaged(plan, ca_name)
    if published.get("data") != (data := {"ca.crt": ca["tls.crt"].decode()}):
        namespace.save("configmaps", {**published, "data": data})


def create_passwords(plan: Plan, namespace: Namespace) -> None:
    for user in plan.all_users:
        if user.is_generated and namespace.get("secrets", user.secret) is None:
            data = secret_data({"username": user.name.encode(), "password": token_urlsafe(24).encode()})
            namespace.save("secrets", {**unmanaged(plan, user.secret), "data": data})
            print(f"Created a password for {user.name} in the secret {user.secret}.")
