"""The golden files of what a branch reads in its parent, and that of a cluster that follows."""

from collections.abc import Callable
from uuid import UUID

from raylog.controller.metadata.records import decode_records
from raylog.controller.metadata.state import MetadataState
from raylog.model.ids import TopicId, TopicPartition
from raylog.model.standby import Primary, Stage
from raylog.storage.key_set import KeySet
from raylog.storage.keys import PARENT_KEY, number_of
from raylog.storage.markers import ParentLink, encode_content
from raylog.storage.slot_format import SlotKind
from tests.golden.golden import Golden
from tests.golden.objects import newer_envelope, newer_slot, slot, with_meta

BRANCH = ParentLink(
    number=2**62 + 5,
    url="s3://prod/raylog?region=eu-west-1",
    keys=KeySet.of(
        (
            "leaders/000001/log/00000000000000000007",
            "leaders/000001/log/00000000000000000009",
            "segments/09223372036854775807",
        )
    ),
)


def _read(data: bytes) -> ParentLink:
    return ParentLink.decode(data, PARENT_KEY)


PRIMARY_LINK = Primary(
    url="s3://prod/raylog?region=eu-west-1",
    cluster_id="MkU3OEVBNTcwNTJENDM2Qk",
    slot=4711,
    stage=Stage.ENDING,
    committed=frozenset((TopicPartition(TopicId(UUID(int=7)), number), 100 + number) for number in (0, 3)),
)


def _read_parent(data: bytes) -> Primary:
    state = MetadataState()
    for record in decode_records(data):
        state.apply(record)
    return Primary.of(state.links["@parent"])


_NEWER: dict[str, Callable[[bytes], bytes]] = {"slot": newer_slot, "meta": with_meta(newer_envelope, PARENT_KEY)}

BRANCHES = [
    Golden(
        file="branch-v1.bin",
        section="Branch",
        read=_read,
        value=BRANCH,
        write=lambda: slot(SlotKind.BRANCH, number_of(PARENT_KEY), b"", encode_content(BRANCH.content)),
        newer=_NEWER,
    ),
    Golden(
        file="metadata-parent-v10.bin",
        section="Metadata records",
        read=_read_parent,
        value=PRIMARY_LINK,
        newer={"records": lambda data: data.replace(b'"version":10', b'"version":9999')},
    ),
]
