"""Link files: what they accept, and how they name a mistake."""

import re

import pytest

from streamkeep import Password, Tls, Token
from streamkeep.mirror import LinkConfig, LinkFileError
from tests.support.source import ROOT

VALID = {"name": '"dr"', "source": '"a:1"', "destination": '"b:2,c:3"', "topics": '["*"]'}


def contexts(name):
    return f"{name}:7101", {"ca_file": "ca.crt", "user": "stored", "password_file": "stored.txt"}


@pytest.fixture
def load(tmp_path):
    def load(tables="", find_context=contexts, **settings):
        lines = [f"{key} = {value}" for key, value in (VALID | settings).items() if value is not None]
        (tmp_path / "link.toml").write_text("\n".join([*lines, tables]))
        return LinkConfig.load(tmp_path / "link.toml", find_context)

    return load


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"name": None}, "`name` is missing"),
        ({"name": '"a.b"'}, "a link's name must be"),
        ({"topics": "[]"}, "`topics` is empty"),
        ({"topics": '"orders"'}, "`topics` must be a list"),
        ({"topics": '["a|b"]'}, "the only wildcard is"),
        ({"groups": '[".*"]'}, "does not take regular expressions"),
        ({"acls": '"yes"'}, "`acls` must be true or false"),
        ({"grups": "[]"}, "did you mean `groups`"),
        ({"compression": '"zstd"'}, "applies only to Kafka"),
        ({"compression": "[1]"}, "must be one of none, gzip"),
        ({"source": "5"}, "`source`: expected the name of a context"),
        ({"source": '"s3://bucket/prefix"'}, "is not an address"),
        ({"source": '"kafka://user:hunter2@a:1"'}, "an address cannot contain credentials$"),
        ({"source": '"kafka://a:1"', "acls": "true"}, "cannot be copied from Kafka"),
        ({"destination": '"kafka://a:1"'}, "cannot copy to Kafka"),
        ({"source": '{context = "a", bootstrap = "a:1"}'}, "either `context` or `bootstrap`"),
        ({"source": '{bootstrap = "a:1", tls = false}'}, "`tls` must be true, or left out"),
        ({"source": '{bootstrap = "a:1", topics = []}'}, "move it above the first table"),
        ({"source": '{bootstrap = "a:1", kafka = {}}'}, "needs an address that starts with kafka://"),
        ({"source": '{bootstrap = "kafka://a:1", user = "u"}'}, "`user` does not apply to Kafka"),
        ({"source": '"${env:STREAMKEEP_NO_SUCH_VARIABLE}"'}, "STREAMKEEP_NO_SUCH_VARIABLE is not set"),
        ({"source": '{bootstrap = "a:1", token = "${file:missing.txt}"}'}, "missing.txt does not exist"),
        ({"source": '"east"', "find_context": None}, "only streamctl can look up contexts"),
        ({"name": "'unclosed"}, "link.toml: "),
    ],
)
def test_a_mistake_is_named(load, settings, message):
    with pytest.raises(LinkFileError, match=message):
        load(**settings)


@pytest.mark.parametrize(
    ("options", "credentials"),
    [
        ("", Password("stored", file="stored.txt")),
        ('password = "${env:LINK_SECRET}"', Password("stored", "hunter2")),
        ('token = "${env:LINK_SECRET}"', Token("hunter2")),
    ],
)
def test_the_file_overrides_the_credentials_of_a_context(load, monkeypatch, options, credentials):
    monkeypatch.setenv("LINK_SECRET", "hunter2")
    config = load(f'[source]\ncontext = "east"\n{options}', source=None)
    security = config.source.security
    assert (config.source.bootstrap, security.tls) == ("east:7101", Tls(ca_file="ca.crt"))
    assert security.credentials == credentials
    assert "hunter2" not in repr(config)
    assert config.reversed().destination == config.source


def test_kafka_properties_may_be_quoted_or_dotted_and_refer_to_secrets(load, tmp_path):
    (tmp_path / "secret").write_text("hunter2\n")
    properties = f'"sasl.password" = "${{file:{tmp_path}/secret}}"\nssl.verify = false\nsocket.timeout.ms = 5'
    config = load(f'[source]\nbootstrap = "kafka://a:1"\n[source.kafka]\n{properties}', source=None)
    assert config.source.kafka == {
        "sasl.password": "hunter2",
        "ssl.verify": "false",
        "socket.timeout.ms": "5",
    }
    assert "hunter2" not in repr(config)


def test_wildcards_match_whole_names_but_never_what_belongs_to_one_cluster(load):
    config = load(exclude_topics='["*.tmp"]', groups='["a?[x]*"]')
    names = ["orders", "__connect", "a.tmp", "orders.diverged", "__mirror.other", "__drill.1"]
    assert [each for each in names if config.selects_topic(each)] == ["orders", "__connect"]
    assert [each for each in ("a?[x]1", "abx1", "ba?[x]") if config.selects_group(each)] == ["a?[x]1"]


def test_the_examples_of_the_reference_are_valid(tmp_path, monkeypatch):
    monkeypatch.setenv("MIRROR_PASSWORD", "hunter2")
    (tmp_path / "kafka-password").write_text("hunter2")
    examples = re.findall(r"```toml\n(.*?)```", (ROOT / "docs/reference/link-file.md").read_text(), re.DOTALL)
    assert len(examples) == 3
    for text in examples:
        (tmp_path / "link.toml").write_text(text.replace("/run/secrets", str(tmp_path)))
        assert LinkConfig.load(tmp_path / "link.toml", contexts).topics
