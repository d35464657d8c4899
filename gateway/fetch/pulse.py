"""Tells a gateway's consumers that a leader process still responds, so that their own polls can stay parked.

A parked poll gets no response until a partition changes, so its leader looks the same as one that hangs. But all polls
of a leader share one connection. One consumer, the *lookout*, therefore does not let its polls park, and the others
rely on its responses. If it stops polling, the next consumer that polls takes its place.
"""


class LeaderPulse:
    def __init__(self) -> None:
        self.heard_s = float("-inf")
        """When the leader last responded to any poll."""
        self._lookout = 0
        self._until_s = float("-inf")

    def has_other_lookout(self, reader: int, now_s: float) -> bool:
        return reader != self._lookout and now_s < self._until_s

    def volunteer(self, reader: int, now_s: float, wait_s: float) -> None:
        """Make a subscription the lookout unless there is one, because its poll is answered within ``wait_s``."""
        if not self.has_other_lookout(reader, now_s):
            self._lookout, self._until_s = reader, now_s + wait_s
