"""Prepares the first start on a bucket whose metadata log has an older version than ``METADATA_VERSION``.

The controller's first slot raises the version, and holds every record that the new version needs. A start that crashes
before that slot has therefore changed nothing, and the next one repeats these steps.
"""

from typing import Final

from raylog.controller.context import Context
from raylog.controller.metadata.records import TopicConfigured
from raylog.model.errors import FencedError, RefusedDeploymentError
from raylog.model.features import METADATA_VERSION
from raylog.model.runtime.logs import fields
from raylog.model.settings.topic_config import TABLE

_FORCED_SIBLINGS_VERSION: Final = 14
"""The version at which tables always wrote sibling columns, without a setting for it."""


async def prepare_upgrade(context: Context) -> None:
    """Make sure that no older cluster is running, and submit the records that keep its behaviour. The caller must not
    have started to write the log. Raises RefusedDeploymentError."""
    metadata = context.metadata
    if metadata.found_version >= METADATA_VERSION:
        return
    await _rule_out_running_cluster(context)
    if metadata.found_version == _FORCED_SIBLINGS_VERSION:
        metadata.submit(
            [
                TopicConfigured(topic_id=topic.topic_id, configs={"raylog.table.siblings": "always"} | topic.configs)
                for topic in metadata.planned.topics.values()
                if any(name.startswith(TABLE) for name in topic.configs)
            ]
        )


async def _rule_out_running_cluster(context: Context) -> None:
    """Give an older controller the time to notice the takeover of its log, and to reclaim it.

    That controller could not read the raised log. It would stop, while its leaders kept fencing this cluster's.
    """
    wait_s, version = context.limits.controller.upgrade_wait_s, context.metadata.found_version
    context.log.warning(
        "the bucket has an older format, checking that its cluster has stopped before upgrading it",
        extra=fields(version=version, new_version=METADATA_VERSION, wait_s=wait_s),
    )
    await context.clock.sleep(wait_s)
    try:
        await context.metadata.check_not_fenced()
    except FencedError as error:
        raise RefusedDeploymentError(
            f"Another cluster is running on this bucket, so its metadata cannot be upgraded from version {version}: "
            "stop that cluster first, or choose another bucket with --store."
        ) from error
