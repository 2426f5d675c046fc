"""Cursors, options and the command, without a cluster."""

import re
from dataclasses import fields

import pytest
from click.testing import CliRunner
from grpc_tools import protoc
from hypothesis import given
from hypothesis import strategies as st

from streamctl.commands.gateway import gateway
from streamctl.main import cli
from streamkeep import Tls
from streamkeep_services.gateway.errors import CODES
from streamkeep_services.gateway.http.routes import ROUTES
from streamkeep_services.gateway.metrics import GatewayMetrics
from streamkeep_services.gateway.options import GatewayOptions
from streamkeep_services.gateway.relay import Cursor, MemoryBudget
from tests.support.source import ROOT


@given(
    st.lists(st.tuples(st.integers(0, 2**63 - 1), st.integers(0, 2**31 - 1)), min_size=1, max_size=4),
    st.data(),
)
def test_a_cursor_survives_as_text_and_a_damaged_one_is_refused(positions, data):
    text = str(cursor := Cursor(bytes(range(16)), 1, (), dict(enumerate(positions))))
    assert Cursor.parse(text, ()) == cursor
    at = data.draw(st.integers(0, len(text) - 1))
    for damaged in (
        text[:at],
        text[:at] + text[at + 1 :],
        text[:at] + "12"[text[at] == "1"] + text[at + 1 :],
    ):
        with pytest.raises(ValueError, match="cursor"):
            Cursor.parse(damaged, ())


def test_a_stored_cursor_keeps_its_meaning():
    assert Cursor.parse("00000000000000000000000000000000-1.ff-1.0-0.60abfbb0", (2, 5)) == Cursor(
        bytes(16), 1, (2, 5), {2: (255, 1), 5: (0, 0)}
    )


@pytest.mark.parametrize(
    ("options", "advice"),
    [
        ({"host": "0.0.0.0"}, "needs --login"),
        ({"grpc_host": "::"}, "needs --login"),
        ({"login": True}, "--ca-file"),
        ({"login": True, "tls": Tls(), "grpc_host": "0.0.0.0"}, "--https-certificate-file"),
        ({"login": True, "insecure": True}, "not both"),
        *(
            ({"allow_origins": (each,)}, "exact origin")
            for each in ("*", "null", "https://a.example/", "https://a.example:443")
        ),
    ],
)
def test_unsafe_options_are_refused(options, advice):
    with pytest.raises(ValueError, match=advice):
        GatewayOptions(**options)


def test_the_flags_have_the_defaults_of_the_options():
    numbers = {each.name: each.default for each in gateway.params if type(each.default) is int}
    assert numbers and numbers.items() <= {each.name: each.default for each in fields(GatewayOptions)}.items()


def test_the_printed_proto_compiles_alone(tmp_path):
    (tmp_path / "gateway.proto").write_text(CliRunner().invoke(cli, ["gateway", "proto"]).stdout)
    assert protoc.main(["protoc", f"-I{tmp_path}", f"--python_out={tmp_path}", "gateway.proto"]) == 0
    assert "GatewayService" in (tmp_path / "gateway_pb2.py").read_text()


def test_the_reference_names_every_route_code_and_metric():
    page = (ROOT / "docs/reference/gateway.md").read_text()
    metrics = re.findall(
        r"# TYPE streamkeep_gateway_(\w+)(?<!_created) ", GatewayMetrics(MemoryBudget(1)).render().decode()
    )
    names = [*(f"{each.method} {each.path}" for each in ROUTES), *CODES.values(), *metrics]
    assert [name for name in names if f"`{name}`" not in page] == []
