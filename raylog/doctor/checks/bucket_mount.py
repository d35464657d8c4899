"""Checks how this machine mounts a bucket that is a folder on NFS."""

from collections.abc import Iterator

from raylog.doctor.facts import BucketFacts
from raylog.doctor.findings import Finding, Severity, checks


@checks(BucketFacts)
def bucket_mount_options(bucket: BucketFacts) -> Iterator[Finding]:
    if bucket.mount is not None and (missing := bucket.mount.missing_bucket_options):
        yield Finding(
            severity=Severity.WARNING,
            what="The bucket's NFS mount can hide changes that other machines have just made.",
            evidence=f"{bucket.mount.point} is mounted without {missing}.",
            advice=f"On every machine that uses the bucket, unmount it and mount it again with '-o {missing}'.",
        )
