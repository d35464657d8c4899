"""Groups brokers into *teams* with at most one broker per zone.

A leader prefers the teammates of its node's broker as partners. That makes partners mutual, so that a team's uploads
and slots are read only within the team. There are as many teams as the largest zone has brokers.
"""

from collections import Counter
from collections.abc import Iterable, Mapping

from raylog.model.ids import BrokerId

Team = dict[str, BrokerId]
"""The members, by zone."""


def update_teams(teams: Iterable[Team], zones: Mapping[BrokerId, str]) -> list[Team]:
    """Return the teams of the brokers in ``zones``. A broker changes its team only if there are too many teams."""
    count = max(Counter(zones.values()).values(), default=0)
    remaining = ({zone: member for zone, member in team.items() if zones.get(member) == zone} for team in teams)
    kept = sorted(remaining, key=len, reverse=True)[:count]
    kept += [{} for _ in range(count - len(kept))]
    for broker_id in sorted(zones.keys() - {member for team in kept for member in team.values()}):
        zone = zones[broker_id]
        max((team for team in kept if zone not in team), key=len)[zone] = broker_id
    return kept


def recover_teams(ties: Iterable[tuple[BrokerId, BrokerId]], zones: Mapping[BrokerId, str]) -> list[Team]:
    """Infer a previous controller's teams. Each tie is the broker beside a leader, and the partner of one of its
    shards. Mutual partners have the most ties, so they are joined first."""
    team_of = {broker_id: {zone: broker_id} for broker_id, zone in zones.items()}
    for (one, other), _ in Counter((min(tie), max(tie)) for tie in ties).most_common():
        if one in zones and other in zones and team_of[one].keys().isdisjoint(team_of[other]):
            joined = team_of[one] | team_of[other]
            team_of.update(dict.fromkeys(joined.values(), joined))
    return [team for broker_id, team in team_of.items() if broker_id == min(team.values())]
