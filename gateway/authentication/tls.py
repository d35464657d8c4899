"""TLS for client connections: loads and reloads the gateway's certificate, and maps client certificates to users.

Distinguished names are formatted as in Java (``X500Principal.getName``, RFC 2253), because ACLs and super users use
that form. An attribute type without a short name in Java appears as its OID. Its value, like any non-text value,
appears in hexadecimal. For example, ``1.2.840.113549.1.9.1=#1605…`` is an e-mail address.
"""

import re
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from asn1crypto import parser
from asn1crypto.core import ObjectIdentifier
from asn1crypto.x509 import Certificate

from raylog.model.errors import InvalidError
from raylog.model.security import ListenerSecurity, PrincipalMapping


class Tls:
    """Holds the server's TLS ``context``, and reloads its certificate when the files change."""

    def __init__(self, security: ListenerSecurity) -> None:
        """Load the certificate, the key and the client CAs. Raises InvalidError if a file is invalid."""
        self._security = security
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.minimum_version = ssl.TLSVersion.TLSv1_2
        self._loaded = self._state()
        self._load()
        if security.client_ca:
            try:
                self.context.load_verify_locations(security.client_ca)
            except (OSError, ssl.SSLError) as error:
                raise InvalidError(
                    f"The client CA certificates in {security.client_ca} cannot be used ({error}): provide a readable "
                    "PEM file."
                ) from error
            # As in Java, every certificate in the file is a trust anchor, even an intermediate CA or a client's own.
            self.context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
            self.context.verify_mode = (
                ssl.CERT_OPTIONAL if security.is_client_certificate_optional else ssl.CERT_REQUIRED
            )

    def renew(self) -> bool:
        """Reload the certificate for new connections if its files have changed, and return whether they have.

        Raises InvalidError if a file is invalid. The previous certificate then stays in use.
        """
        state = self._state()
        if state == self._loaded:
            return False
        self._loaded = state
        self._load()
        return True

    def _load(self) -> None:
        certificate, key = self._security.certificate, self._security.key or self._security.certificate
        try:
            # Load the pair into another context first: an incomplete pair would break the one in use.
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(certificate, key, _no_password)
            self.context.load_cert_chain(certificate, key, _no_password)
        except (OSError, ssl.SSLError, InvalidError) as error:
            raise InvalidError(
                f"The certificate {certificate} with the key {key} cannot be used ({error}): provide a matching "
                "certificate and key as readable PEM files."
            ) from error

    def _state(self) -> list[tuple[int, int]]:
        """Return the modification time and inode of the certificate and key files, to detect their replacement."""
        paths = (Path(name) for name in (self._security.certificate, self._security.key) if name)
        return [
            (found.st_mtime_ns, found.st_ino) if path.exists() and (found := path.stat()) else (0, 0) for path in paths
        ]


def _no_password() -> str:
    raise InvalidError("password-protected keys are not supported")


_SHORT: Final = {
    "2.5.4.3": "CN",
    "2.5.4.6": "C",
    "2.5.4.7": "L",
    "2.5.4.8": "ST",
    "2.5.4.9": "STREET",
    "2.5.4.10": "O",
    "2.5.4.11": "OU",
    "0.9.2342.19200300.100.1.1": "UID",
    "0.9.2342.19200300.100.1.25": "DC",
}
_TEXTS: Final = frozenset({12, 19, 20, 22, 27, 30})
"""The ASN.1 types that Java treats as text. It reads all of them as UTF-8, although some are not."""
_ESCAPED: Final = str.maketrans({character: f"\\{character}" for character in ',=+<>#;"\\'} | {"\0": "\\00"})
_BLANK_ENDS: Final = re.compile(r"\A[ \r]+|[ \r]+\Z")


class _Value(NamedTuple):
    """One DER-encoded ASN.1 value from a certificate. ``encoded`` includes the tag and length, and ``contents`` omits
    them."""

    contents: bytes
    encoded: bytes


def certificate_user(certificate: bytes, mapping: PrincipalMapping) -> str:
    """Return the Kafka user for a client's certificate, by applying ``ssl.principal.mapping.rules`` to its subject.

    Raises InvalidError if the subject cannot be read, or if no rule matches it.
    """
    try:
        name = certificate_name(certificate)
    except (ValueError, TypeError) as error:
        raise InvalidError(f"The subject of the client's certificate cannot be read: {error}.") from error
    user = mapping.user(name)
    if user is None:
        raise InvalidError(f"No rule in ssl.principal.mapping.rules matches the client certificate '{name}'.")
    return user


def certificate_name(certificate: bytes) -> str:
    """Return the subject of a DER certificate, such as ``CN=etl,O=Example``. Raises ValueError if it is malformed."""
    return distinguished_name(Certificate.load(certificate).subject.dump())


def distinguished_name(name: bytes) -> str:
    """Format a DER-encoded distinguished name, last component first. Raises ValueError if it is malformed."""
    (whole,) = _values(name)
    return ",".join("+".join(map(_attribute, _values(part.contents))) for part in reversed([*_values(whole.contents)]))


def _attribute(attribute: _Value) -> str:
    type_, value = _values(attribute.contents)
    number = ObjectIdentifier.load(type_.encoded).dotted
    is_text = number in _SHORT and value.encoded[0] in _TEXTS
    return f"{_SHORT.get(number, number)}={_escaped(value.contents) if is_text else '#' + value.encoded.hex()}"


def _escaped(value: bytes) -> str:
    text = value.decode(errors="replace").translate(_ESCAPED)
    return _BLANK_ENDS.sub(lambda blanks: "".join(f"\\{blank}" for blank in blanks[0]), text)


def _values(encoded: bytes) -> Iterator[_Value]:
    while encoded:
        size = parser.peek(encoded)
        contents = parser.parse(encoded[:size])[4]
        yield _Value(contents, encoded[:size])
        encoded = encoded[size:]
