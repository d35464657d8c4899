"""Which configurations explicitly do without a protection."""

import pytest

from raylog.model.config import ClusterConfig
from raylog.model.protections import Protection
from raylog.model.settings.listener_settings import protections_of

SASL, CERTIFICATES, TLS = Protection
PEM = {"tls_certificate": "server.pem"}


@pytest.mark.parametrize(
    ("values", "omitted"),
    [
        ({}, {SASL, CERTIFICATES, TLS}),
        ({"sasl": False}, {CERTIFICATES, TLS}),
        ({"sasl": True, "tls_certificate": ""}, set()),
        (PEM, {SASL, CERTIFICATES}),
        (PEM | {"tls_client_ca": ""}, {SASL}),
        ({"broker": {"listeners": "PLAINTEXT://:9092"}}, {SASL, CERTIFICATES}),
        ({"sasl": False, "broker": {"listeners": "PLAINTEXT://:9092"}}, {CERTIFICATES}),
        (PEM | {"tls_client_ca": "ca.pem", "broker": {"listeners": "SSL://:9092"}}, set()),
        ({"broker": {"listeners": "PLAINTEXT://:9092,SASL_PLAINTEXT://:9093"}}, set()),
        (PEM | {"broker": {"listeners": "SSL://:9092"}}, {SASL, CERTIFICATES}),
        (PEM | {"broker": {"listeners": "SSL://:9092", "listener.name.ssl.ssl.client.auth": "none"}}, {SASL}),
    ],
    ids=str,
)
def test_a_protection_is_present_waived_or_merely_omitted(values, omitted):
    config = ClusterConfig().with_values(values, "test")
    found = protections_of(config.broker, config.security, config.waived)
    assert set(Protection) - found.present - found.waived == omitted
