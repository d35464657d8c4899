"""Builds a client's TLS context from librdkafka's properties, with the precedence of its ``rdkafka_ssl.c``."""

import os
import ssl
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

from raylog.model.errors import InvalidError
from raylog.protocol.client.properties import ClientProperties

_PROBE: Final = "probe"
_SYSTEM_AUTHORITIES: Final = (
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/certs/ca-bundle.crt",
    "/etc/pki/tls/certs/ca-bundle.trust.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/ssl/cert.pem",
    "/etc/ssl/cacert.pem",
    "/etc/certs/ca-certificates.crt",
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/ssl/certs",
)
"""Where Linux and macOS keep their CA certificates, in the order in which librdkafka probes them."""


def tls_context(properties: ClientProperties) -> ssl.SSLContext:
    """Build the context for connections to a cluster. Raises InvalidError if a file or value cannot be used."""
    try:
        context = trusting_context(properties.text("ssl.ca.location"), properties.text("ssl.ca.pem"))
        if revocations := properties.text("ssl.crl.location"):
            context.load_verify_locations(revocations)
            context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
        _load_client_certificate(context, properties)
    except (OSError, ValueError) as error:
        raise InvalidError(
            f"Cannot set up TLS, because a certificate or key file in the client settings cannot be used: {error}. "
            "Check the ssl.* paths and passwords."
        ) from None
    if ciphers := properties.text("ssl.cipher.suites"):
        try:
            context.set_ciphers(ciphers)
        except ssl.SSLError:
            raise InvalidError("ssl.cipher.suites selects no cipher: use the names from 'openssl ciphers'.") from None
    is_checked = properties.flag("enable.ssl.certificate.verification", default=True)
    checks_host = properties.choice("ssl.endpoint.identification.algorithm", "https") != "none"
    context.check_hostname = is_checked and checks_host
    context.verify_mode = ssl.CERT_REQUIRED if is_checked else ssl.CERT_NONE
    return context


def trusting_context(location: str, pem: str) -> ssl.SSLContext:
    """Build a context that trusts the CA certificates in a file or hashed folder, and those in PEM text. Without
    either, it trusts the system's. Raises OSError or ValueError."""
    path = "" if location == _PROBE else location
    file, folder = _file_or_folder(path)
    text = pem.encode("ascii", "replace").decode()  # Python rejects other characters, even in a bundle's comments
    context = ssl.create_default_context(cafile=file, capath=folder, cadata=text or None)
    # Since 3.13, Python by default rejects many private CAs that librdkafka and Java accept.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    is_overridden = "SSL_CERT_FILE" in os.environ or "SSL_CERT_DIR" in os.environ
    if not path and not pem and (location == _PROBE or not is_overridden):
        _trust_system(context)
    return context


def _trust_system(context: ssl.SSLContext) -> None:
    """Add the system's CA certificates. Some Python builds, such as conda's, default to a bundle of their own."""
    loaded = ssl.get_default_verify_paths().cafile
    for path in _SYSTEM_AUTHORITIES:
        with suppress(OSError):
            if not (loaded and os.path.samefile(path, loaded)):
                context.load_verify_locations(*_file_or_folder(path))
            return


def _file_or_folder(path: str) -> tuple[str | None, str | None]:
    return (None, path) if os.path.isdir(path) else (path or None, None)


def _load_client_certificate(context: ssl.SSLContext, properties: ClientProperties) -> None:
    """Load the client's certificate and key, if any. A PKCS #12 keystore overrides PEM text, which overrides files."""
    if not properties.has_certificate:
        return
    certificate_file, key_file = properties.text("ssl.certificate.location"), properties.text("ssl.key.location")
    certificate, key = properties.text("ssl.certificate.pem").encode(), properties.text("ssl.key.pem").encode()
    password = properties.text("ssl.key.password")  # with None, OpenSSL would prompt on the terminal
    if keystore := properties.text("ssl.keystore.location"):
        certificate = b"".join(keystore_as_pem(Path(keystore), properties.text("ssl.keystore.password")))
        key, key_file = b"", ""
    if not certificate and not key:
        context.load_cert_chain(certificate_file, key_file or None, password)
        return
    with tempfile.NamedTemporaryFile(buffering=0) as file:  # Python loads keys only from files
        file.write(certificate + b"\n" + key)
        context.load_cert_chain(
            file.name if certificate else certificate_file, file.name if key else key_file or None, password
        )


def keystore_as_pem(path: Path, password: str) -> list[bytes]:
    """Return the key and certificates in a PKCS #12 file as PEM blocks. Raises OSError or ValueError."""
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, pkcs12

    key, certificate, chain = pkcs12.load_key_and_certificates(path.read_bytes(), password.encode() or None)
    keys = [key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())] if key else []
    return [*keys, *(each.public_bytes(Encoding.PEM) for each in (certificate, *chain) if each)]
