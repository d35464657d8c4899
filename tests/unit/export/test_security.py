"""The exported broker has each protection that the cluster had."""

import pytest

from raylog.controller.metadata.records import RetentionDefaultsSet
from raylog.controller.metadata.state import MetadataState
from raylog.export.security import security_notes, security_properties
from raylog.model.protections import RECORDED_AS, Protection, encode_protections

SASL, TLS, CERTIFICATES = Protection.SASL, Protection.TLS, Protection.CLIENT_CERTIFICATES


@pytest.mark.parametrize(
    ("protections", "settings", "protocol", "authorises"),
    [
        ((), {}, "PLAINTEXT", False),
        ((), {"allow.everyone.if.no.acl.found": "true"}, "PLAINTEXT", True),
        ((TLS,), {}, "SSL", False),
        ((SASL,), {"super.users": "User:root"}, "SASL_PLAINTEXT", True),
        ((SASL, TLS), {}, "SASL_SSL", True),
        ((CERTIFICATES, TLS), {}, "SASL_SSL", True),
    ],
)
def test_the_only_public_listener_is_as_protected_as_the_cluster(protections, settings, protocol, authorises):
    metadata = MetadataState()
    metadata.apply(RetentionDefaultsSet(bucket="here", configs={RECORDED_AS: encode_protections(protections)}))
    values = security_properties(metadata, settings)
    assert [each for each in values["listeners"].split(",") if "localhost" not in each] == [f"{protocol}://:9092"]
    assert ("authorizer.class.name" in values) == authorises
    assert values.get("super.users", "").startswith(settings.get("super.users", ""))
    assert "ANONYMOUS" not in values.get("super.users", "")
    assert any("certificate to" in note for note in security_notes(metadata, settings)) == (TLS in protections)
