"""The values with which gateways keep a producer's order while it switches brokers (docs/design/redirects.md)."""

from typing import Final

ClientKey = tuple[str, str]
"""A client's host and client id. Clients that share both wait for each other, which only costs time."""
Ticket = int
"""Orders the waits of all gateways in time. The controller issues tickets."""
NO_TICKET: Final = 0
SwitchReply = tuple[dict[ClientKey, Ticket], list[Ticket]]
"""The ticket for which to drain each client's connections, and the ticket of each wait: ``NO_TICKET`` if it is over."""
