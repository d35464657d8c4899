{{- /* deploy/kuberay/base/raycluster.yaml gives the reasons for these settings. A test keeps the two in agreement. */}}
{{- define "raylog.raySettings" -}}
rayVersion: {{ quote .Values.image.rayVersion }}
authOptions: {mode: token}
gcsFaultToleranceOptions:
  redisAddress: {{ quote .Values.redis.address }}
  redisPassword:
    valueFrom:
      secretKeyRef: {name: {{ quote .Values.redis.secretName }}, key: password}
enableInTreeAutoscaling: true
autoscalerOptions:
  version: v2
  upscalingMode: Default
  idleTimeoutSeconds: 60
  env:
    - {name: RAYLOG_RAY_TLS, value: "1"}
  securityContext: {{ include "raylog.unprivileged" . }}
  volumeMounts:
    - {name: kubernetes, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
{{- end }}

{{- /* KubeRay copies these settings into the pods that it creates, so they are part of the revisions. */}}
{{- $ray := include "raylog.raySettings" . | fromYaml }}
{{- $brokerRay := pick $ray "rayVersion" "authOptions" }}
{{- $identity := .Values.serviceAccount.annotations }}
apiVersion: ray.io/v1
kind: RayCluster
metadata:
  {{- include "raylog.metadata" (list . "") | nindent 2 }}
spec:
  {{- toYaml $ray | nindent 2 }}
  headGroupSpec:
    {{- $config := include (print .Template.BasePath "/config.yaml") . }}
    {{- include "raylog.withRevision" (list . (include "raylog.headGroup" .) $identity $ray $config) | nindent 4 }}
  workerGroupSpecs:
    {{- $groups := list }}
    {{- range keys .Values.zones | sortAlpha }}
    {{- $groups = append $groups (dict "root" $ "zoneKey" .) }}
    {{- end }}
    {{- range $disk, $zoneKey := .Values.wal.disks.volumes }}
    {{- $groups = append $groups (dict "root" $ "zoneKey" $zoneKey "disk" $disk) }}
    {{- end }}
    {{- range $groups }}
    - {{ include "raylog.withRevision" (list $ (include "raylog.brokerGroup" .) $identity $brokerRay) | indent 6 | trim }}
    {{- end }}
