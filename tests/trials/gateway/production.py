"""The guide's production setup: nginx with TLS, two gateways, and a secured cluster of three brokers."""

import base64
import secrets
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from streamkeep import Acl
from streamkeep.blocking import Admin
from streamkeep.testing import Cluster
from streamkeep_local.certificates import LOOPBACK, Authority
from streamkeep_local.ports import is_port_taken
from tests.support.ports import reserve_port
from tests.trials.gateway import guide, tools
from tests.trials.gateway.programs import Gateway, Program, wait_for

_CA_VARIABLES = ("SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS", "GRPC_DEFAULT_SSL_ROOTS_FILE_PATH")
PATIENT = ("--ping-timeout-ms", "300000")
_NGINX = """daemon off; master_process off; pid nginx.pid;
events {}
http {
  access_log access.log;
  client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
  include gateway.conf;
}
"""


@dataclass
class Site:
    """`address` is nginx's. `variables` make a client trust it, and give it a login."""

    folder: Path
    cluster: Cluster
    gateways: list[Gateway]
    address: str
    variables: dict[str, str]


@contextmanager
def started(folder, origin="localhost:3000", brokers=3):
    with Cluster(coordinators=1, brokers=brokers, secure=True) as cluster, ExitStack() as stack:
        flags = ["--login", "--trusted-proxy", "127.0.0.1", "--ca-file", cluster.tls.ca_file]
        flags += ["--allow-origin", f"http://{origin}", *PATIENT]
        gateways = [
            stack.enter_context(Gateway(folder, f"gateway-{number}", cluster.bootstrap, *flags))
            for number in (1, 2)
        ]
        port = reserve_port()
        nginx = stack.enter_context(_nginx(folder, port, *gateways))
        for each in gateways:
            each.wait_until_ready()
        wait_for(lambda: is_port_taken(port), "nginx to listen", nginx)
        trust = dict.fromkeys(_CA_VARIABLES, str(folder / "tls" / "ca.crt"))
        address, login = f"localhost:{port}", _login(cluster)
        variables = {"AUTHORIZATION": login, "GATEWAY_AUTHORIZATION": login, "GATEWAY_ADDRESS": address}
        yield Site(folder, cluster, gateways, address, trust | variables)


def direct_gateway(site, name, *flags):
    """Return a gateway with TLS of its own. Its pings reach the clients, whereas nginx answers for them."""
    tls = site.folder / "tls"
    flags += ("--https-certificate-file", tls / "gateway.crt", "--https-key-file", tls / "gateway.key")
    return Gateway(
        site.folder, name, site.cluster.bootstrap, "--login", "--ca-file", site.cluster.tls.ca_file, *flags
    )


def _login(cluster):
    password = secrets.token_hex()
    with Admin(cluster.bootstrap, tls=cluster.tls) as admin:
        admin.create_user("shop", password)
        topics = [Acl("User:shop", each, "topic", "*") for each in ("read", "write", "create")]
        admin.add_acls([*topics, Acl("User:shop", "read", "group", "*")])
    return "Basic " + base64.b64encode(f"shop:{password}".encode()).decode()


def _nginx(folder, port, first, second):
    Authority(folder / "tls").issue("gateway", names=LOOPBACK)
    addresses = (first.http, first.grpc, second.http, second.grpc)
    changes = {f"127.0.0.1:{printed}": address for printed, address in enumerate(addresses, 8082)}
    changes |= {"listen 443": f"listen 127.0.0.1:{port}", "/etc/nginx": str(folder)}
    return nginx_with(folder, guide.printed("gateway.conf", changes))


def nginx_with(folder, configuration):
    (folder / "gateway.conf").write_text(configuration)
    (folder / "nginx.conf").write_text(_NGINX)
    options = (
        "-p",
        folder,
        "-c",
        "nginx.conf",
        "-e",
        "stderr",
        "-g",
        "user root root;",
    )  # Only root obeys it.
    return Program(folder, "nginx", tools.NGINX, *options)
