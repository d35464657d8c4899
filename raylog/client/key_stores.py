"""Converts the truststore and the keystore of a Java client, in PEM or PKCS #12 format, to librdkafka's properties."""

import re
import textwrap
from pathlib import Path
from typing import Final

from raylog.model.errors import InvalidError
from raylog.model.text.paths import expand_home
from raylog.protocol.client.tls import keystore_as_pem

_BLOCK: Final = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----([A-Za-z0-9+/=\s]+)-----END \1-----")
_JAVA_MAGICS: Final = (b"\xfe\xed\xfe\xed", b"\xce\xce\xce\xce")
"""The first bytes of JKS and JCEKS files."""
_CERTIFICATE: Final = "CERTIFICATE"
_KEY: Final = "PRIVATE KEY"


def store_properties(settings: dict[str, str]) -> dict[str, str]:
    """Remove the truststore's and the keystore's settings from ``settings``, and return the same certificates and key
    as PEM properties. Raises InvalidError with a clause for the caller to put after the file's name."""
    properties = {}
    if trusted := _take_store(settings, "ssl.truststore", ("certificates",)):
        properties["ssl.ca.pem"] = _blocks(trusted, _CERTIFICATE, "truststore")
    if own := _take_store(settings, "ssl.keystore", ("key", "certificate.chain")):
        properties["ssl.certificate.pem"] = _blocks(own, _CERTIFICATE, "keystore")
        properties["ssl.key.pem"] = _blocks(own, _KEY, "keystore")
    return properties


def _take_store(settings: dict[str, str], store: str, inline: tuple[str, ...]) -> str | None:
    """Remove a store's settings, and return its contents as PEM text. ``inline`` names those that hold such text."""
    settings.pop(f"{store}.type", None)  # Java's default type also reads PKCS #12, so the contents decide
    password = settings.pop(f"{store}.password", "")
    texts = [settings.pop(f"{store}.{name}") for name in inline if f"{store}.{name}" in settings]
    if location := settings.pop(f"{store}.location", None):
        texts.append(_pem_in(Path(expand_home(location)), password, store))
    return "\n".join(texts) + "\n" if texts else None


def _pem_in(path: Path, password: str, store: str) -> str:
    try:
        data = path.read_bytes()
        if data.startswith(_JAVA_MAGICS):
            raise InvalidError(
                f"{store}.location is in a format that only Java reads. Convert it with 'keytool -importkeystore "
                "-srckeystore OLD -destkeystore NEW -deststoretype PKCS12'"
            )
        return (data if b"-----BEGIN " in data else b"".join(keystore_as_pem(path, password))).decode("latin-1")
    except OSError as error:
        raise InvalidError(f"the file in {store}.location cannot be read ({error.strerror})") from None
    except ValueError:
        raise InvalidError(
            f"{store}.password is wrong, or the file in {store}.location is neither PEM nor PKCS #12"
        ) from None


def _blocks(text: str, kind: str, store: str) -> str:
    """Return the PEM blocks of one kind. Their line breaks are restored, because a properties file drops them."""
    lines: list[str] = []
    for label, body in _BLOCK.findall(text):
        if label.endswith(kind):
            lines += [f"-----BEGIN {label}-----", *textwrap.wrap("".join(body.split()), 64), f"-----END {label}-----"]
    if not lines:
        raise InvalidError(f"the {store} contains no {kind.lower()}")
    return "\n".join(lines) + "\n"
