"""Shows how far requests have got in a gateway, so that a test can wait for one that has no visible effect yet."""


def requests_received(gateway):
    return sum(one._queue.taken + len(one._queue) for one in gateway._server._connections)


async def batches_in_gateway(gateway):
    """Return the numbers of batches that wait in the gateway, and that are in flight to leaders."""
    senders = [one._sender for one in gateway._server._connections if one._sender is not None]
    sent = sum(len(sender._order.sent()) for sender in senders)
    return sum(len(sender._order.unsent()) for sender in senders), sent
