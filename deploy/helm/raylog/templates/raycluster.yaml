{{- /* deploy/kuberay/base/raycluster.yaml gives the reasons for these settings. A test keeps the two in agreement. */}}
{{- $identity := .Values.serviceAccount.annotations }}
apiVersion: ray.io/v1
kind: RayCluster
metadata:
  {{- include "raylog.metadata" (list . "") | nindent 2 }}
spec:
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
    idleTimeoutSeconds: 900
    securityContext: {{ include "raylog.unprivileged" . }}
    volumeMounts:
      - {name: kubernetes, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
  headGroupSpec:
    {{- $config := include (print .Template.BasePath "/config.yaml") . }}
    {{- include "raylog.withRevision" (list (include "raylog.headGroup" .) $identity $config) | nindent 4 }}
  workerGroupSpecs:
    {{- $groups := list }}
    {{- range keys .Values.zones | sortAlpha }}
    {{- $groups = append $groups (dict "root" $ "zoneKey" .) }}
    {{- end }}
    {{- range $disk, $zoneKey := .Values.wal.disks.volumes }}
    {{- $groups = append $groups (dict "root" $ "zoneKey" $zoneKey "disk" $disk) }}
    {{- end }}
    {{- range $groups }}
    - {{ include "raylog.withRevision" (list (include "raylog.brokerGroup" .) $identity) | indent 6 | trim }}
    {{- end }}
