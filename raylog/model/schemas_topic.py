"""The names of the schema registry's topic, user and Unix sockets, which gateways and schema readers also need."""

from typing import Final

SCHEMAS_TOPIC: Final = "_schemas"
SCHEMAS_PROTECTED: Final = (
    f"The schema registry protects the topic '{SCHEMAS_TOPIC}', so no ACL can authorize a client to change it: use "
    "'raylog schemas' or the registry's REST API."
)
REGISTRY_USER: Final = "raylog-schema-registry"
"""Names the registry in quotas and the audit log. Its permissions come from its socket, not from this name."""
REGISTRY_SOCKET: Final = "registry.sock"
"""The gateway's Unix socket for the registry's own requests, which ACLs do not restrict."""
LOGIN_SOCKET: Final = "login.sock"
"""The gateway's Unix socket on which the registry verifies its clients' credentials with SASL."""
LINEAGE_RESOURCE: Final = 109
"""A Raylog-specific resource type. DescribeConfigs returns what the registry needs to know to issue no id twice: which
bucket the cluster runs on or, for the name ``_schemas``, whether that topic is changing its WAL class."""
