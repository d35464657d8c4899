"""A denial names a tool that can grant the missing permission."""

from types import SimpleNamespace

import pytest

from raylog.model.acls import Operation
from raylog.registry.access import Caller
from raylog.registry.errors import RegistryError


@pytest.mark.parametrize(
    ("operation", "tool"),
    [
        (Operation.READ, "raylog acls allow"),
        (Operation.WRITE, "raylog acls allow"),
        (Operation.DELETE, "kafka-acls.sh"),
        (Operation.ALTER_CONFIGS, "kafka-acls.sh"),
    ],
)
def test_a_denial_names_the_remedy(operation, tool):
    guest = Caller(user="guest", host="127.0.0.1", authorizer=SimpleNamespace(allows=lambda *_: False))
    with pytest.raises(RegistryError, match=f"needs {operation.name} on the topic 'orders'.*'{tool}'"):
        guest.require(operation, "orders-value")
