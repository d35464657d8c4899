"""The protocol in which gateways and leader processes send requests to leader processes.

It is Kafka's protocol, with these additions:

- ``connection``: flags in correlation ids, the frames that concern a whole connection, and a peer's abilities.
- ``writes``: the tables of batches and results that replace a gateway's Produce requests and their responses.
- ``reads``: fetches and slot reads.
- ``feed``: the messages by which a gateway follows partitions, and ``publisher`` the side that serves them.
- ``coordination``: what group and transaction requests carry beside Kafka's fields.
- ``versions``: the API versions that a role may send while some leaders run an earlier release.
- ``requests``: the typed requests into which a leader's listener decodes all this.

A records field may hold a ``raylog.storage.reference`` or a ``raylog.storage.reads.read_plan`` instead of batches.

Many conventions borrow a Kafka field for another purpose. They must stay, because every release can be upgraded
directly, and tests/golden has their bytes. Borrow no more fields: CONTRIBUTING.md has the steps for a new message.
"""
