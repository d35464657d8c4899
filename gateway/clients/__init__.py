"""Client connections: reading requests, sending responses in order, and closing connections.

- ``ports`` binds the listeners' ports, and ``registry_sockets`` binds the Unix sockets for the schema registry.
- ``server`` accepts and tracks the connections.
- ``acceptor`` and ``proxy_header`` find a client's address before TLS, and ``admission`` applies its quota.
- ``connection`` dispatches requests to their handlers and sends the responses. ``identity`` establishes its client's
  address, zone and user.
- ``request_bounds`` rejects requests that ask for too much, and ``wide_requests`` makes large ones take turns.
- ``backpressure`` pauses and resumes reading. ``gates`` decides when, and blocks requests from unauthenticated clients.
- ``quotas`` tracks usage across all gateways of a node, ``request_cost`` estimates CPU time, and ``throttling`` pauses
  a connection.
- ``answers`` encodes responses, and ``response_queue`` keeps them in order.
- ``api_errors`` maps error codes to ones that the client expects.
- ``client_log`` limits how many log lines clients can cause.
"""
