# Mounts an existing EFS file system through the EFS CSI driver. In volumeHandle, enter the ids of the file system and
# of an access point for user 1000, which lets non-root pods write. Keep the default `hard` mount option: an NFS client
# that gives up after a timeout can lose acknowledged writes.
#
# Give EFS Provisioned throughput. Elastic throughput charges for every byte, and costs many times as much under a
# steady load (docs/guides/regional-file-system.md).
apiVersion: v1
kind: PersistentVolume
metadata:
  name: raylog-efs
spec:
  capacity:
    storage: 100Gi
  accessModes: [ReadWriteMany]
  persistentVolumeReclaimPolicy: Retain
  storageClassName: ""
  mountOptions: [tls]
  csi:
    driver: efs.csi.aws.com
    volumeHandle: fs-0123456789abcdef0::fsap-0123456789abcdef0
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: raylog-efs
spec:
  storageClassName: ""
  volumeName: raylog-efs
  accessModes: [ReadWriteMany]
  resources:
    requests:
      storage: 100Gi
