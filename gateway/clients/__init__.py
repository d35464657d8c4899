"""Client connections: reading requests, sending responses in order, and closing connections.

- ``ports`` binds the listeners' ports, and ``registry_sockets`` binds the Unix sockets for the schema registry.
- ``server`` accepts and tracks the connections.
- ``proxy_server`` and ``proxy_header`` read a client's address from a load balancer's PROXY protocol header.
- ``connection`` dispatches requests to their handlers and sends the responses.
- ``gates`` applies backpressure, and blocks requests from unauthenticated clients.
- ``quotas`` enforces byte-rate quotas across all gateways of a node.
- ``answers`` encodes responses, and ``response_queue`` keeps them in order.
- ``api_errors`` maps error codes to ones that the client expects.
- ``client_log`` limits how many log lines clients can cause.
"""
