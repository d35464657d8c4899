{{/*
A worker group of brokers. Takes `root`, `zoneKey`, and optionally the name of a `disk`.
A disk needs its own group of exactly one pod, because a group cannot claim a separate volume for each pod.
*/}}
{{- define "raylog.brokerGroup" -}}
{{- $values := .root.Values }}
{{- $zone := get $values.zones .zoneKey }}
{{- $sharedClaim := include "raylog.sharedClaim" .root }}
{{- $sharedVolume := ternary "wal" "shared-wal" (empty .disk) }}
{{- $hasVolumes := or .disk $sharedClaim $values.tls.secretName }}
{{- $node := quote "$POD_IP" }}
{{- if .disk }}
{{- $node = print $values.wal.disks.class "-" .disk -}}
groupName: {{ quote $node }}
replicas: 1
minReplicas: 1
maxReplicas: 1
{{- else -}}
groupName: {{ quote .zoneKey }}
replicas: {{ $values.brokers.minPerZone }}
minReplicas: {{ $values.brokers.minPerZone }}
maxReplicas: {{ $values.brokers.maxPerZone }}
{{- end }}
rayStartParams:
  object-store-memory: "80000000"
labels:
  ray.io/availability-zone: {{ quote $zone }}
  {{- if .disk }}
  raylog.io/node: {{ quote $node }}
  raylog.io/{{ $values.wal.disks.class }}: wal-{{ .disk }}
  {{- end }}
{{- if $sharedClaim }}
resources:
  raylog-{{ $values.wal.shared.class }}: "1"
{{- end }}
template:
  metadata:
    annotations: {{ $values.brokers.podAnnotations | default dict | toJson }}
    labels:
      {{- include "raylog.podLabels" (list .root "broker") | nindent 6 }}
  spec:
    serviceAccountName: {{ quote .root.Release.Name }}
    {{- include "raylog.pod" .root | nindent 4 }}
    {{- include "raylog.brokerPlacement" . | trim | nindent 4 }}
    automountServiceAccountToken: false
    terminationGracePeriodSeconds: {{ add $values.brokers.drainTimeoutSeconds 30 }}
    containers:
      - name: ray-worker
        {{- include "raylog.rayContainer" .root | nindent 8 }}
        env:
          - {name: RAY_gcs_rpc_server_reconnect_timeout_s, value: "604800"}
          - {name: RAYLOG_RAY_TLS, value: "1"}
          - name: POD_IP
            valueFrom:
              fieldRef: {fieldPath: status.podIP}
        resources: {{ toJson $values.brokers.resources }}
        readinessProbe:
          httpGet: {path: /ready, port: metrics}
          periodSeconds: 5
          timeoutSeconds: 4
        lifecycle:
          preStop:
            exec:
              command:
                - bash
                - -c
                - '! (: </dev/tcp/127.0.0.1/9404) 2>/dev/null || raylog drain {{ $node }} --timeout {{ $values.brokers.drainTimeoutSeconds }}'
    {{- if $hasVolumes }}
        volumeMounts:
          {{- if .disk }}
          - {name: wal, mountPath: {{ $values.wal.disks.mountPath }}}
          {{- end }}
          {{- if $sharedClaim }}
          - {name: {{ $sharedVolume }}, mountPath: {{ $values.wal.shared.mountPath }}}
          {{- end }}
          {{- if $values.tls.secretName }}
          - {{ include "raylog.tlsMount" .root }}
          {{- end }}
    volumes:
      {{- if .disk }}
      - {name: wal, persistentVolumeClaim: {claimName: {{ .root.Release.Name }}-wal-{{ .disk }}}}
      {{- end }}
      {{- if $sharedClaim }}
      - {name: {{ $sharedVolume }}, persistentVolumeClaim: {claimName: {{ quote $sharedClaim }}}}
      {{- end }}
      {{- if $values.tls.secretName }}
      - {{ include "raylog.tlsVolume" .root }}
      {{- end }}
    {{- end }}
{{- end }}

{{/* A pod whose disk spans several zones only prefers its own, so that it can restart in another. */}}
{{- define "raylog.brokerPlacement" }}
{{- $values := .root.Values }}
{{- $zone := get $values.zones .zoneKey }}
{{- $selector := deepCopy $values.brokers.nodeSelector }}
{{- if and .disk (has $values.cloud (list "gcp" "azure")) }}
affinity:
  nodeAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        preference:
          matchExpressions:
            - {key: topology.kubernetes.io/zone, operator: In, values: [{{ quote $zone }}]}
{{- else }}
{{- $_ := set $selector "topology.kubernetes.io/zone" $zone }}
{{- end }}
{{- with $selector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with $values.brokers.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}
