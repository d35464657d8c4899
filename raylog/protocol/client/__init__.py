"""How Raylog connects to a broker as a client, without librdkafka. Commands, links and the schema registry share it.

- ``properties`` interprets librdkafka's connection properties.
- ``tls`` builds TLS contexts from them, and ``oauth`` requests tokens from an identity provider.
- ``handshake`` negotiates versions and authenticates. It does no I/O, so each kind of connection can drive it.
"""
