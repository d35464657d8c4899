"""Authenticates HTTP requests with the cluster's users, and authorises them with its ACLs.

The gateway verifies passwords and tokens through SASL, so the registry holds no credentials. Kafka has no ACLs for
subjects: ``orders-value`` and ``orders-key`` use those of the topic ``orders``, and any other subject uses those of a
topic with its own name.
"""

import asyncio
import base64
import hashlib
import json
import re
from contextlib import closing
from pathlib import Path
from typing import Final, NamedTuple

from aiohttp.web import BaseRequest
from kio.schema.errors import ErrorCode

from raylog.gateway.authentication.tls import certificate_user
from raylog.model.acls import CLUSTER_NAME, Acl, Authorizer, Operation, Pattern, Permission, Resource
from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import Clock
from raylog.model.schemas_topic import LOGIN_SOCKET, REGISTRY_SOCKET
from raylog.model.security import ANONYMOUS, ListenerSecurity, principal_mapping
from raylog.model.settings import broker_config
from raylog.model.settings.config_key import ResourceType
from raylog.model.text.hosts import java_host
from raylog.protocol.client.handshake import Credentials, MechanismError
from raylog.protocol.client.properties import OAUTHBEARER, PLAIN
from raylog.registry.connection import GatewayConnection, require_success
from raylog.registry.errors import Code, RegistryError
from raylog.registry.replay import METADATA, METADATA_REQUEST
from raylog.registry.subjects import split

_DESCRIBE_ACLS: Final = (29, 2)
_SETTINGS: Final = ("super.users", "allow.everyone.if.no.acl.found", "ssl.principal.mapping.rules")
_SESSION_S: Final = 10.0
"""How long verified credentials are trusted. A changed password or a deleted user takes effect after this time."""
_SESSIONS_MAX: Final = 10_000
_CONCURRENT_LOGINS: Final = 4
_TOPIC_SUFFIX: Final = re.compile(r"-(key|value)\Z")


class Caller(NamedTuple):
    user: str
    host: str
    authorizer: Authorizer | None
    """None if the cluster does not enforce ACLs, in which case every operation is allowed."""

    def may(self, operation: Operation, scope: str) -> bool:
        return self.authorizer is None or self.authorizer.allows(self.user, self.host, operation, *_resource(scope))

    def require(self, operation: Operation, scope: str) -> None:
        """Raise RegistryError unless the operation is allowed on a subject or a context."""
        if not self.may(operation, scope):
            kind, name = _resource(scope)
            tool = "raylog acls allow" if operation in (Operation.READ, Operation.WRITE) else "kafka-acls.sh"
            raise RegistryError(
                Code.DENIED,
                f"User '{self.user}' needs {operation.name} on the {kind.name.lower()} '{name}': an administrator can "
                f"grant it with '{tool}'.",
            )


def _resource(scope: str) -> tuple[Resource, str]:
    subject = split(scope)[1]
    return (Resource.TOPIC, _TOPIC_SUFFIX.sub("", subject)) if subject else (Resource.CLUSTER, CLUSTER_NAME)


class Access:
    """Identifies the user of each HTTP request, and keeps a copy of the cluster's ACLs for authorising that user.

    ``refresh`` loads the ACLs, and must succeed once before requests are served.
    """

    def __init__(self, sockets: Path, security: ListenerSecurity, clock: Clock) -> None:
        self._sockets = sockets
        self._security = security
        self._clock = clock
        self._connection = GatewayConnection(sockets / REGISTRY_SOCKET)
        self._authorizer: Authorizer | None = Authorizer(())
        self._mapping_rules = ""
        self._sessions: dict[bytes, tuple[str, float]] = {}
        """The user and expiry time, by the hash of the credentials."""
        self._logins = asyncio.Semaphore(_CONCURRENT_LOGINS)

    async def refresh(self) -> None:
        """Reload the ACLs and the related broker settings. Raises RetryError if the cluster is unavailable."""
        response = await self._connection.ask(
            _DESCRIBE_ACLS,
            resource_type_filter=Resource.ANY,
            resource_name_filter=None,
            pattern_type_filter=Pattern.ANY,
            principal_filter=None,
            host_filter=None,
            operation=Operation.ANY,
            permission_type=Permission.ANY,
        )
        if response.error_code is ErrorCode.security_disabled:
            self._authorizer = None
            return
        require_success(response, "read the ACLs")
        broker = str((await self._connection.ask(METADATA, **METADATA_REQUEST)).controller_id)
        config = broker_config.effective(await self._connection.configs(ResourceType.BROKER, broker, _SETTINGS) or {})
        self._mapping_rules = config.ssl_principal_mapping_rules
        self._authorizer = config.authorizer(
            Acl(
                on.resource_type,
                on.resource_name,
                on.pattern_type,
                acl.principal,
                acl.host,
                acl.operation,
                acl.permission_type,
            )
            for on in response.resources
            for acl in on.acls
        )

    async def caller_of(self, request: BaseRequest) -> Caller:
        """Identify a request's user. Raises RegistryError for bad credentials, or RetryError. A successful
        authentication is cached for later requests with the same credentials."""
        if self._authorizer is None and not self._security.knows_clients:
            return Caller(ANONYMOUS, "", None)
        host = java_host(request.remote or "")
        if self._security.sasl:
            credentials = request.headers.get("Authorization", "").encode(errors="replace")
        elif (tls := request.get_extra_info("ssl_object")) is None or not (credentials := tls.getpeercert(True)):
            return Caller(ANONYMOUS, host, self._authorizer)
        key, now_s = hashlib.sha256(credentials).digest(), self._clock.monotonic()
        user, expiry_s = self._sessions.get(key, ("", now_s))
        if now_s >= expiry_s:
            user, lifetime_s = await self._verify(credentials, host)
            if len(self._sessions) >= _SESSIONS_MAX:
                self._sessions.clear()
            self._sessions[key] = user, now_s + min(lifetime_s, _SESSION_S)
        return Caller(user, host, self._authorizer)

    def close(self) -> None:
        self._connection.close()

    async def _verify(self, credentials: bytes, host: str) -> tuple[str, float]:
        """Authenticate ``credentials``, which is a client certificate or an Authorization header. Return the user's
        name, and the number of seconds for which this result stays valid."""
        try:
            if not self._security.sasl:
                return certificate_user(credentials, principal_mapping(self._mapping_rules)), _SESSION_S
            scheme, _, secret = credentials.decode().partition(" ")
            if scheme.lower() == "basic":
                user, _, password = base64.b64decode(secret).decode().partition(":")
                return user, await self._log_in(Credentials(mechanism=PLAIN, user=user, secret=password), host)
            if scheme.lower() == "bearer" and self._security.tokens and re.fullmatch(r"[\w.-]+", secret):
                lifetime_s = await self._log_in(Credentials(mechanism=OAUTHBEARER, secret=secret), host)
                claims = json.loads(base64.urlsafe_b64decode(secret.split(".")[1] + "=="))
                return claims[self._security.tokens.user_claim], lifetime_s
        except ValueError:
            pass  # the header is malformed
        except InvalidError as error:
            raise RegistryError(Code.UNAUTHENTICATED, str(error)) from None
        raise RegistryError(Code.UNAUTHENTICATED, "Authentication is required: send a Kafka user's credentials.")

    async def _log_in(self, credentials: Credentials, host: str) -> float:
        async with self._logins:
            with closing(GatewayConnection(self._sockets / LOGIN_SOCKET, f"schema registry for {host}")) as connection:
                try:
                    return await connection.authenticate(credentials)
                except MechanismError:
                    raise InvalidError("The registry's listener does not accept this kind of credentials.") from None
                except InvalidError:
                    raise InvalidError(
                        "Authentication failed: check the user name and password, or the token."
                    ) from None
