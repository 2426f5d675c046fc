"""The principals and groups that certificates and the tokens of several issuers give."""

from datetime import UTC, datetime

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from streamkeep import Token
from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.security import certificates
from streamkeep_common.security.identity import RefusedError
from streamkeep_common.security.tokens import Tokens
from tests.integration.security.provider import Provider
from tests.integration.security.world import principal, refused

PODS = "https://pods.test"


def certificate(subject):
    key, name = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string(subject)
    years = (datetime(each, 1, 1, tzinfo=UTC) for each in (2020, 2040))
    draft = x509.CertificateBuilder(name, name, key.public_key(), 1, *years)
    return draft.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.DER)


@pytest.mark.parametrize(
    ("subject", "first"),
    [
        ("CN=shop,CN=Users,DC=example,DC=com", "Users"),
        ("CN=shop,OU=Sales,CN=Services,CN=Users", "Users"),
        ("DC=com,DC=example,CN=Users,CN=shop", "shop"),
    ],
)
def test_the_most_specific_common_name_counts_and_the_first_is_an_option(subject, first, caplog):
    assert certificates.identify(certificate(subject), "cn").principal == "User:shop"
    assert "'shop'" in caplog.text and repr(first) in caplog.text
    assert certificates.identify(certificate(subject), "cn:.*").principal == f"User:{first}"


@pytest.mark.parametrize("subject", ["CN=a+CN=b,DC=com", "CN=a\\0Ab,CN=Users", "CN=*,CN=Users"])
def test_an_unusable_common_name_never_falls_back_to_another(subject):
    with pytest.raises(RefusedError):
        certificates.identify(certificate(subject), "cn")


@pytest.fixture
def pods(world, tmp_path_factory):
    """A second issuer, whose key has the same id as the first one's."""
    provider = Provider(tmp_path_factory.mktemp("pods"))
    own = {"issuer": PODS, "audience": "k8s", "jwks": provider.jwks_file, "principal_prefix": "pod:"}
    world.provider.settings |= {f"issuers.pods.{name}": str(value) for name, value in own.items()}
    return provider


async def identify(world, token, **settings):
    return await Tokens(world.settings(**settings), world.clock).identify(token)


async def test_each_issuer_has_its_own_keys_audience_and_names(world, pods, wire):
    await world.start(oidc_groups_claim="groups")
    people, groups = world.provider, ["a", "pod:a"]
    for token in (people.token(groups=groups), pods.token(iss=PODS, aud="k8s", groups=groups)):
        await principal(world.dial(world.trust, Token(token)).open(wire))
    assert {it.principal: it.groups for it in world.callers} == {
        "User:alice": {"Group:a"},
        "User:pod:alice": set(),
    }
    for token, reason in [
        (pods.token(), "wrong signature"),
        (people.token(iss=PODS, aud="k8s"), "wrong signature"),
        (pods.token(iss=PODS), "audience: 'streamkeep', not 'k8s'"),
        (pods.token(iss="x"), f"issuer: 'x', not 'https://issuer.test' or '{PODS}'"),
        (people.token(iss=None), "no claim 'iss'"),
        (people.token("pod:alice"), "prefix of another issuer"),
    ]:
        with refused(reason):
            await principal(world.dial(world.trust, Token(token)).open(wire))


async def test_sections_work_without_the_oidc_settings(world, pods):
    world.provider.settings = {name: text for name, text in world.provider.settings.items() if "." in name}
    assert (await identify(world, pods.token(iss=PODS, aud="k8s"))).principal == "User:pod:alice"


@pytest.mark.usefixtures("pods")
@pytest.mark.parametrize(
    ("name", "value", "complaint"),
    [
        ("pods.audience", "", "issuers.pods.required_claim"),
        ("pods.required_claim", "client_id", "its values"),
        ("pods.required_claim", f"iss={PODS}", "other than"),
        ("pods.principal_prefix", "", "must differ"),
        ("pods.issuer", "https://issuer.test", "must differ"),
        ("third.issuer", "https://third.test", "issuers.third.principal_prefix is required"),
    ],
)
async def test_an_issuer_that_would_admit_the_wrong_callers_is_refused(world, name, value, complaint):
    with pytest.raises(InvalidSettingError, match=complaint):
        world.settings(**{f"issuers.{name}": value})


async def test_a_token_without_an_audience_needs_the_required_claim(world):
    settings, token = {"oidc_audience": "", "oidc_required_claim": "client_id=shop, bi"}, world.provider.token
    assert (await identify(world, token(aud=None, client_id="bi"), **settings)).principal == "User:alice"
    for wrong in (None, "", "sho", ["other"], {"bi": 1}):
        with pytest.raises(RefusedError, match="client_id"):
            await identify(world, token(aud=None, client_id=wrong), **settings)


@pytest.mark.parametrize(
    ("claim", "claims", "names"),
    [
        ("", {"groups": ["a"]}, []),
        ("groups", {}, []),
        ("groups", {"groups": "Domain Users"}, ["Domain Users"]),
        ("groups", {"groups": ["a", "a", "", "b\nGroup:admin"]}, ["a"]),
        ("realm_access.roles", {"realm_access": {"roles": ["a", "b"]}}, ["a", "b"]),
        ("kubernetes.io.namespace", {"kubernetes.io": {"namespace": "shop"}}, ["shop"]),
        ("https://example.com/groups", {"https://example.com/groups": ["a"]}, ["a"]),
    ],
)
async def test_groups_come_from_the_configured_claim_and_have_the_prefix(world, claim, claims, names):
    found = await identify(
        world, world.provider.token(**claims), oidc_groups_claim=claim, oidc_principal_prefix="p:"
    )
    assert found.groups == {f"Group:p:{each}" for each in names}


@pytest.mark.parametrize(
    "claims",
    [
        {"groups": ["a", 1]},
        {"groups": {}},
        {"_claim_names": {"groups": "src1"}},
        {"hasgroups": True},
        {"groups": [str(each) for each in range(3_000)]},
    ],
)
async def test_a_token_whose_groups_are_not_all_known_is_refused(world, claims):
    with pytest.raises(RefusedError, match="groups"):
        await identify(world, world.provider.token(**claims), oidc_groups_claim="groups")
