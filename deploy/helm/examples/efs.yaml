# Add to eks.yaml for a file WAL on an existing EFS file system, for topics with raylog.wal=efs.
# Give EFS Provisioned throughput. Elastic throughput charges for every byte, and costs many times as much under a
# steady load (docs/guides/regional-file-system.md).
wal:
  shared:
    class: efs
    efsVolumeHandle: fs-0123456789abcdef0::fsap-0123456789abcdef0
