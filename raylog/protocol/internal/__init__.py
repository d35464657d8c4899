"""The protocol in which gateways and leader processes send requests to leader processes.

It is Kafka's protocol, with these additions:

- ``connection``: flags in correlation ids, and the frames that concern a whole connection.
- ``writes``: the tables of batches and results that replace a gateway's Produce requests and their responses.
- ``reads``: fetches and slot reads.
- ``feed``: the messages by which a gateway follows partitions, and ``publisher`` the side that serves them.
- ``coordination``: what group and transaction requests carry beside Kafka's fields.
- ``versions``: the API versions in which roles send their requests.
- ``requests``: the typed requests into which a leader's listener decodes all this.

A records field may hold a ``raylog.storage.reference`` or a ``raylog.storage.reads.read_plan`` instead of batches.

Many conventions borrow a Kafka field for another purpose. Borrow no more fields: CONTRIBUTING.md has the steps for a
new message.
"""
