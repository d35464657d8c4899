"""The access control features of a simulated cluster: ACLs, authentication and quotas."""

from dataclasses import dataclass, replace
from random import Random

from raylog.model.config import HostPort
from raylog.model.security import ListenerSecurity
from raylog.model.settings.listeners import Listener

ALLOW_EVERYONE = "allow.everyone.if.no.acl.found"
SASL_PORT_OFFSET = 1
SHORT_QUOTA_WINDOW = {"quota.window.num": "1"}


@dataclass(frozen=True, slots=True, kw_only=True)
class AccessShape:
    """The features that one run uses. ``tests.sim.access`` has the clients that exercise them."""

    has_acls: bool = False
    """Whether a client is denied by ACLs. Without SASL, ACLs are switched on during the run."""
    has_sasl: bool = False
    """Whether gateways have a second listener, which requires SCRAM. ACLs are then enforced from the start."""
    session_ms_max: int = 0
    has_quotas: bool = False
    has_request_quota: bool = False
    """Whether those quotas include ``request_percentage``."""

    @classmethod
    def drawn(cls, seed: str) -> AccessShape:
        rng = Random(f"{seed}/access")
        has_acls = rng.random() < 0.3
        shape = cls(
            has_acls=has_acls,
            has_sasl=has_acls and rng.random() < 0.5,
            session_ms_max=rng.choice((0, 1_500)),
            has_quotas=rng.random() < 0.2,
        )
        return replace(shape, has_request_quota=shape.has_quotas and Random(f"{seed}/request quota").random() < 0.25)

    @property
    def broker_configs(self) -> dict[str, str]:
        """The settings with which the cluster starts. The ordinary workload does not authenticate."""
        configs = {"super.users": "User:ANONYMOUS"} if self.has_sasl else {}
        return configs | (SHORT_QUOTA_WINDOW if self.has_quotas else {})

    def listeners(self, address: HostPort) -> tuple[Listener, ...]:
        """Return the listeners of the gateway at ``address``, or nothing if it has only the default one."""
        if not self.has_sasl:
            return ()
        port = address.port + SASL_PORT_OFFSET
        secured = Listener(
            name="SASL",
            bind=HostPort(host=address.host, port=port),
            advertised=HostPort(host="", port=port),
            first_port=address.port,
            security=self.security,
        )
        return Listener.sole(address), secured

    @property
    def security(self) -> ListenerSecurity:
        return ListenerSecurity(sasl=self.has_sasl, session_ms_max=self.session_ms_max)
