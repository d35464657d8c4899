# Add to eks.yaml for a file WAL and the relay on FSx for OpenZFS (docs/guides/regional-file-system.md).
wal:
  default: fsx
  shared:
    class: fsx
    nfsExport: fs-0123456789abcdef0.fsx.us-east-1.amazonaws.com:/fsx
    relay: true
