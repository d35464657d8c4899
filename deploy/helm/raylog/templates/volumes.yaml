{{- /* A WAL volume holds the only copy of unflushed records, so Helm never deletes a volume or its claim. */}}
{{- $disks := .Values.wal.disks }}
{{- if and $disks.volumes (not $disks.storageClass) }}
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ .Release.Name }}-wal
reclaimPolicy: Retain
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
{{- if eq .Values.cloud "aws" }}
provisioner: ebs.csi.aws.com
parameters: {type: gp3, iops: "3000", throughput: "250", encrypted: "true"}
{{- else if eq .Values.cloud "azure" }}
provisioner: disk.csi.azure.com
parameters: {skuName: Premium_ZRS, cachingMode: None}
{{- else }}
provisioner: pd.csi.storage.gke.io
parameters: {type: pd-balanced, replication-type: regional-pd, availability-class: regional-hard-failover}
allowedTopologies:
  - matchLabelExpressions:
      - key: topology.gke.io/zone
        values:
          {{- range $disks.replicaZones }}
          - {{ get $.Values.zones . | quote }}
          {{- end }}
{{- end }}
{{- end }}
{{- range keys $disks.volumes | sortAlpha }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "raylog.metadata" (list $ (print "-wal-" .)) | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  storageClassName: {{ $disks.storageClass | default (print $.Release.Name "-wal") | quote }}
  accessModes: [ReadWriteOncePod]
  resources:
    requests: {storage: {{ $disks.size }}}
{{- end }}
{{- $shared := .Values.wal.shared }}
{{- if or $shared.efsVolumeHandle $shared.nfsExport }}
{{- $name := include "raylog.sharedClaim" . }}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: {{ $name }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  # Kubernetes requires a size, which NFS ignores.
  capacity: {storage: 100Gi}
  accessModes: [ReadWriteMany]
  persistentVolumeReclaimPolicy: Retain
  storageClassName: ""
  {{- if $shared.nfsExport }}
  mountOptions: [nfsvers=4.1, hard, timeo=600, nconnect=16, rsize=1048576, wsize=1048576]
  nfs:
    server: {{ splitList ":" $shared.nfsExport | first | quote }}
    path: {{ splitList ":" $shared.nfsExport | last | quote }}
  {{- else }}
  mountOptions: [tls]
  csi:
    driver: efs.csi.aws.com
    volumeHandle: {{ quote $shared.efsVolumeHandle }}
  {{- end }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "raylog.metadata" (list . (trimPrefix .Release.Name $name)) | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  storageClassName: ""
  volumeName: {{ $name }}
  accessModes: [ReadWriteMany]
  resources:
    requests: {storage: 100Gi}
{{- end }}
