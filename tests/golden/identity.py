"""The golden files of the records that say whose a bucket, a copy and a WAL are."""

from raylog.storage.identity import BucketRef, CopyRecord, Identity, LogEnd
from raylog.storage.wals.wal_owner import WalOwner
from tests.golden.golden import Golden

_BUCKET = BucketRef(bucket_id="00112233445566778899aabbccddeeff", url="s3://prod/raylog?region=eu-west-1")
_EPOCHS = {"leaders/000003/": 7, "metadata/": 2}
_RECORDS = {
    "identity-v1.bin": Identity(bucket_id=_BUCKET.bucket_id, copied_epochs=_EPOCHS),
    "identity-copy-v1.bin": CopyRecord(
        source=_BUCKET, cluster_id="MkU3OEVBNTcwNTJENDM2Qg", controllers=("0f" * 16, "f0" * 16), epochs=_EPOCHS
    ),
    "identity-copy-v2.bin": CopyRecord(
        source=_BUCKET,
        cluster_id="MkU3OEVBNTcwNTJENDM2Qg",
        controllers=("0f" * 16,),
        epochs=_EPOCHS,
        complete={"leaders/000003/": LogEnd(40, 52), "metadata/": LogEnd(0, 9)},
    ),
    "wal-owner-v1.bin": WalOwner(bucket=_BUCKET, wal_url="file:///mnt/raylog-wal"),
}

IDENTITIES = [
    Golden(
        file=file,
        section="Identity",
        read=type(record).decode,
        value=record,
        write=record.encode,
        newer={"record": lambda data: data.replace(b'"version":', b'"version":9')},
    )
    for file, record in _RECORDS.items()
]
