"""Encrypts Ray's own calls, which carry its token, the cluster's secret and SCRAM credentials.

Ray needs a certificate on every node, for the addresses at which others reach it. The key of the certificate authority
is derived from Ray's token, so each node issues its own certificate, and the token is all that operators distribute.
That grants nothing new, because the token already allows running code on every node.

Ray's servers never reload a certificate, so none expires. A new token revokes them all.
"""

import hashlib
import socket
import ssl
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from enum import Enum, auto
from ipaddress import ip_address
from pathlib import Path
from typing import Final

import psutil
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import ExtendedKeyUsageOID

from raylog.actors.startup.cluster_token import replace_private_file
from raylog.actors.startup.ray_hook import USE_TLS, read_token, uses_tls
from raylog.model.config import HostPort
from raylog.model.errors import InvalidError

NAMES_VARIABLE: Final = "RAYLOG_RAY_NAMES"
"""Further host names and addresses for this machine's certificate, with commas between them."""
NO_TOKEN: Final = (
    "This machine lacks the Ray cluster's authentication token: copy ~/.ray/auth_token from the head, or set "
    "RAY_AUTH_TOKEN or RAY_AUTH_TOKEN_PATH."
)

_AUTHORITY: Final = x509.Name.from_rfc4514_string("CN=Raylog authority for Ray")
_NODE: Final = x509.Name.from_rfc4514_string("CN=Raylog node")
_VALID_FROM: Final = datetime(1970, 1, 1, tzinfo=UTC)
_VALID_UNTIL: Final = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)
"""RFC 5280's value for a certificate without an expiry."""
_FOLDER: Final = ".raylog-ray/tls"
_RESOLVER: Final = Path("/etc/resolv.conf")
_HANDSHAKE_S_MAX: Final = 10.0
_NAME_MISMATCHES: Final = (62, 64)
"""OpenSSL's X509_V_ERR_HOSTNAME_MISMATCH and X509_V_ERR_IP_ADDRESS_MISMATCH."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Certificate:
    authority_file: Path
    node_file: Path
    """Has the node's certificate and its private key."""

    @property
    def variables(self) -> dict[str, str]:
        return {
            USE_TLS: "1",
            "RAY_TLS_CA_CERT": str(self.authority_file),
            "RAY_TLS_SERVER_CERT": str(self.node_file),
            "RAY_TLS_SERVER_KEY": str(self.node_file),
        }


def issue_certificate(environ: Mapping[str, str], names: Iterable[str] = ()) -> Certificate:
    """Return a certificate for this machine's addresses and for ``names``. Raises InvalidError if there is no token, or
    if the files cannot be written.

    Files are named after their inputs. Running processes thus keep theirs, machines can share a home directory, and a
    restart works on a full disk.
    """
    if not (token := read_token(environ)):
        raise InvalidError(NO_TOKEN)
    key = authority_key(token)
    covered = _machine_names([*names, *environ.get(NAMES_VARIABLE, "").replace(",", " ").split()])
    folder = Path.home() / _FOLDER / _digest(str(key.public_key().public_numbers().x))
    files = Certificate(authority_file=folder / "ca.pem", node_file=folder / f"{_digest(' '.join(covered))}.pem")
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        if not files.authority_file.exists():
            replace_private_file(files.authority_file, _authority_pem(key))
        if not files.node_file.exists():
            replace_private_file(files.node_file, _node_pem(key, covered))
    except OSError as error:
        raise InvalidError(
            f"Cannot write the certificate for Ray's calls ({error}): set HOME to a writable folder."
        ) from error
    return files


def has_issued_certificate(environ: Mapping[str, str]) -> bool:
    """Return whether the TLS settings come from this module, as in a Ray program's children, not from the operator."""
    return uses_tls(environ) and f"/{_FOLDER}/" in environ.get("RAY_TLS_CA_CERT", "")


def authority_key(token: bytes) -> ec.EllipticCurvePrivateKey:
    """Derive the authority's key. This must never change, because the Helm chart stops one release from the next.

    Any peer can test guesses of the token against a certificate, so scrypt makes each guess expensive.
    """
    seed = hashlib.scrypt(token, salt=b"raylog: certificate authority for Ray", n=1 << 14, r=8, p=1, dklen=40)
    curve = ec.SECP256R1()
    return ec.derive_private_key(int.from_bytes(seed) % (curve.group_order - 1) + 1, curve)


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def _machine_names(further: Collection[str]) -> list[str]:
    """Return the names and addresses at which this machine can be reached, without asking a name server.

    The resolver's search domains complete a short name, such as that of a Kubernetes Service.
    """
    domains: list[str] = []
    with suppress(OSError):
        lines = map(str.split, _RESOLVER.read_text(encoding="ascii", errors="replace").splitlines())
        domains = [word.strip(".") for words in lines if words[:1] in (["search"], ["domain"]) for word in words[1:]]
    names = {socket.gethostname(), *further}
    names |= {
        f"{name}.{domain}" for name in names if name and "." not in name and ":" not in name for domain in domains
    }
    names |= {
        each.address
        for interface in psutil.net_if_addrs().values()
        for each in interface
        if each.family in (socket.AF_INET, socket.AF_INET6) and "%" not in each.address  # not link-local
    }
    return sorted({name.rstrip(".") for name in names if name and name.isascii()} | {"localhost", "127.0.0.1", "::1"})


def _authority_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    only_signs_certificates = x509.KeyUsage(False, False, False, False, False, True, False, False, False)
    return _signed(
        _template(_AUTHORITY, key)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(only_signs_certificates, critical=True),
        key,
    )


def _node_pem(authority: ec.EllipticCurvePrivateKey, names: Iterable[str]) -> bytes:
    key = ec.generate_private_key(ec.SECP256R1())
    usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    certificate = _signed(
        _template(_NODE, key)
        .add_extension(x509.SubjectAlternativeName(map(_general_name, names)), critical=False)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False),
        authority,
    )
    return certificate + key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def _template(subject: x509.Name, key: ec.EllipticCurvePrivateKey) -> x509.CertificateBuilder:
    return x509.CertificateBuilder(
        issuer_name=_AUTHORITY,
        subject_name=subject,
        public_key=key.public_key(),
        serial_number=x509.random_serial_number(),
        not_valid_before=_VALID_FROM,
        not_valid_after=_VALID_UNTIL,
    ).add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)


def _signed(builder: x509.CertificateBuilder, authority: ec.EllipticCurvePrivateKey) -> bytes:
    issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(authority.public_key())
    return builder.add_extension(issuer, critical=False).sign(authority, hashes.SHA256()).public_bytes(Encoding.PEM)


def _general_name(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(name))
    except ValueError:
        return x509.DNSName(name)


class Handshake(Enum):
    """The outcome of a TLS handshake with Ray's head."""

    ACCEPTED = auto()
    OTHER_NAME = auto()
    OTHER_AUTHORITY = auto()
    PLAINTEXT = auto()
    NO_RESPONSE = auto()


def shake_hands(head: HostPort, certificate: Certificate | None) -> Handshake:
    """Verify the head as Ray would, without sending the token. Without a certificate, no authority is trusted."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_alpn_protocols(["h2"])
    if certificate is not None:
        context.load_verify_locations(certificate.authority_file)
        context.load_cert_chain(certificate.node_file)
    try:
        with socket.create_connection((head.host, head.port), _HANDSHAKE_S_MAX) as connection:
            context.wrap_socket(connection, server_hostname=head.host).close()
    except ssl.SSLCertVerificationError as error:
        return Handshake.OTHER_NAME if error.verify_code in _NAME_MISMATCHES else Handshake.OTHER_AUTHORITY
    except ssl.SSLError as error:
        return Handshake.PLAINTEXT if error.reason == "WRONG_VERSION_NUMBER" else Handshake.NO_RESPONSE
    except OSError, UnicodeError:
        return Handshake.NO_RESPONSE
    return Handshake.ACCEPTED


def verified_head(head: HostPort, certificate: Certificate) -> HostPort:
    """Return an address of the head that its certificate covers: ``head``, or else one that its name resolves to.

    Raises InvalidError if Ray could never connect, which Ray itself would report as a timeout. A silent head passes,
    because it may still be starting. A node never falls back to plaintext, which would give an impostor the token.
    """
    match shake_hands(head, certificate):
        case Handshake.ACCEPTED | Handshake.NO_RESPONSE:
            return head
        case Handshake.PLAINTEXT:
            raise InvalidError(
                f"Ray's head at {head} does not encrypt its calls: restart it with 'raylog ray start --head', or set "
                f"{USE_TLS}=0 here to join it in plain text."
            )
        case Handshake.OTHER_AUTHORITY:
            raise InvalidError(
                f"This machine's token is not that of Ray's head at {head}: copy ~/.ray/auth_token from the head or, "
                f"if the head has your own certificates, set {USE_TLS} and their variables here too."
            )
        case Handshake.OTHER_NAME:
            with suppress(OSError):
                for *_, (address, *_) in socket.getaddrinfo(head.host, head.port, type=socket.SOCK_STREAM):
                    resolved = HostPort(host=str(address), port=head.port)
                    if shake_hands(resolved, certificate) is Handshake.ACCEPTED:
                        return resolved
            raise InvalidError(
                f"The certificate of Ray's head does not cover {head.host}: use one of the head's own addresses, or "
                f"restart it with {NAMES_VARIABLE}={head.host}."
            )
