"""All sites of a run, and the creation of new clusters and topics."""

import asyncio
from contextlib import suppress

from raylog.branches.create import change_history
from raylog.model.admin import NewTopic
from raylog.model.errors import RetryError
from tests.sim.combined.environment import Environment
from tests.sim.combined.features import HISTORY_S, Feature
from tests.sim.combined.high_offsets import raise_offsets
from tests.sim.combined.lineage import Topic
from tests.sim.combined.places import Place
from tests.sim.combined.site import RECOVERY_S_MAX, Bond, Moment, Site


class Estate:
    def __init__(self, env: Environment) -> None:
        self.env = env
        self.sites: list[Site] = []
        """Parents come before their children."""

    def children(self, site: Site, *bonds: Bond) -> list[Site]:
        """Return the sites that still depend on this one through one of the given bonds, or through any if none is
        given."""
        return [child for child in self.sites if child.parent is site and child.bond in (bonds or tuple(Bond))]

    async def found(self, bucket: Place) -> Site:
        """Start a new cluster, with the topics that the seed's features call for."""
        env = self.env
        site = Site(env, bucket)
        await self.add(site)
        topics = [Topic(name="orders", partitions=2)]
        if Feature.CLEANING in env.features:
            topics.append(Topic(name="changelog", partitions=1, is_compacted=True))
        if Feature.RETENTION in env.features:
            topics.append(Topic(name="events", partitions=1, retention_s=env.rng.choice((5, 20))))
        if Feature.RESTORE in env.features:
            topics.append(Topic(name="archive", partitions=1, is_dedicated=True))
        for topic in topics:
            await self.create_topic(site, topic)
            if env.features.has_high_offsets:
                await raise_offsets(site, topic)
        async with env.within(RECOVERY_S_MAX, f"{site} takes no writes"):
            await site.writer(site.topics).write_to([part for topic in topics for part in topic.parts])
        site.start_clients()
        return site

    async def add(self, site: Site) -> None:
        """Serve a new site, and check it from now on."""
        env = self.env
        self.sites.append(site)
        await site.serve()
        if Feature.HISTORY in env.features:
            await env.command(lambda store: change_history(store, HISTORY_S, **env.tools), site.bucket)
            site.history_since_s = env.now_s

    async def create_topic(self, site: Site, topic: Topic) -> None:
        classes = site.shape.wal_classes
        likely_lost = classes[-1:] * 3 if Feature.LOST_WALS in self.env.features else ()
        configs = {"raylog.wal": self.env.rng.choice(classes + likely_lost)}
        configs |= site.configuration.defaults.overrides(topic)
        if topic.is_dedicated:
            configs["raylog.leader"] = "dedicated"
        configs |= site.shape.topic_configs
        if site.shape.has_append_times:
            site.append_times.topics.add(topic.name)
        else:
            site.append_times.topics.discard(topic.name)
        new = NewTopic(name=topic.name, partitions=topic.partitions, configs=configs)
        while topic.name not in (await site.deployment.metadata()).topic_ids:
            with suppress(RetryError):
                (result,) = await site.order("create_topics", [new])
                assert result.topic_id is not None or "already exists" in str(result), result
        site.topics[topic.name] = topic

    async def mark_moment(self, site: Site) -> Moment:
        """Let the next whole second pass, and remember it for ``--at``."""
        env = self.env
        now_ms = env.clock.wall_ms()
        at_ms = (now_ms // 1000 + 2) * 1000
        moment = Moment(at_ms=at_ms, time_s=env.now_s + (at_ms - now_ms) / 1000, topics=dict(site.topics))
        site.moments.append(moment)
        await asyncio.sleep(moment.time_s + 1.0 - env.now_s)
        return moment
