"""Client connections: how requests arrive, in which order answers leave, and when connections close.

- ``server`` listens and holds the connections.
- ``connection`` passes requests to their handlers, and sends the answers.
- ``gates`` decides when the next request is read, and which ones are served, by the client's login.
- ``quotas`` counts clients' bytes, and adds them up over all gateways of a node.
- ``answers`` encodes answers, with error codes that the client knows (``api_errors``), and keeps them in order.
- ``client_log`` limits how many log lines clients can cause.
"""
