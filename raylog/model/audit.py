"""The constants of the audit log that gateways, the controller and the console share."""

from typing import Final

AUDIT_TOPIC: Final = "__raylog_audit"
"""The internal topic that holds the audit log. It has one partition."""
AUDIT_PROTECTED: Final = (
    f"The audit log in '{AUDIT_TOPIC}' is protected, so no client can write to it, resize it or delete it: to remove "
    "old records sooner, lower raylog.audit.retention.ms in the configuration file."
)
RECORD_BYTES_MAX: Final = 16 << 10
BATCH_BYTES_MAX: Final = 1 << 20
