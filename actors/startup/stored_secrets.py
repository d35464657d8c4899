"""Keeps the roles' secrets out of Ray's stored state.

The GCS stores the arguments of each actor's constructor, in order to restart the actor. On Kubernetes, it sends them to
a Redis that may have no TLS. The values here are pickled in a form that only a holder of Ray's token can use.

Ray's state can outlive a token. The restarted roles then agree on a new secret, and keep the users that are stored.
"""

import hmac
import os
import pickle
import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from raylog.actors import ray_internals
from raylog.model.security import CredentialAlteration
from raylog.protocol.handshake import ClusterSecret

_SALT_BYTES: Final = 32
_NONCE: Final = bytes(12)
"""Each key encrypts only one message."""


def new_secrets(users: Sequence[CredentialAlteration]) -> tuple[ClusterSecret, object]:
    """Return a new deployment's secret, and a value that Ray delivers to the controller as a tuple of ``users``."""
    from raylog.actors.startup.ray_tls import has_issued_certificate

    # Only such a certificate proves that all nodes have the same token.
    if not (has_issued_certificate(os.environ) and ray_internals.token_in_use()):
        return ClusterSecret.new(), tuple(users)
    return _derive_secret(secrets.token_bytes(_SALT_BYTES)), _SealedUsers(tuple(users))


def _key(purpose: bytes, salt: bytes) -> bytes:
    token = ray_internals.token_in_use()
    assert token
    return hmac.digest(token, b"raylog: " + purpose + salt, "sha256")


@dataclass(frozen=True, slots=True)
class _DerivedSecret(ClusterSecret):
    salt: bytes

    def __reduce__(self) -> tuple[Any, ...]:
        return _derive_secret, (self.salt,)


def _derive_secret(salt: bytes) -> ClusterSecret:
    return _DerivedSecret(_key(b"secret", salt), salt)


@dataclass(frozen=True, slots=True, repr=False)
class _SealedUsers:
    users: tuple[CredentialAlteration, ...]

    def __reduce__(self) -> tuple[Any, ...]:
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        if not self.users:
            return tuple, ()
        salt = secrets.token_bytes(_SALT_BYTES)
        return _open_users, (salt, AESGCM(_key(b"users", salt)).encrypt(_NONCE, pickle.dumps(self.users), None))


def _open_users(salt: bytes, sealed: bytes) -> tuple[CredentialAlteration, ...]:
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    try:
        return tuple(pickle.loads(AESGCM(_key(b"users", salt)).decrypt(_NONCE, sealed, None)))
    except InvalidTag:  # the token has changed since the deployment started, and stored its users
        return ()
