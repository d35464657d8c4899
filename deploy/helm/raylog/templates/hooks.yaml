{{- /* The hooks have an account of their own, because a release of an earlier chart has no reconciler. */}}
{{- $cleanup := "before-hook-creation,hook-succeeded" }}
{{- $annotations := dict
      "helm.sh/hook" "pre-upgrade,pre-rollback,pre-delete"
      "helm.sh/hook-weight" "-1"
      "helm.sh/hook-delete-policy" $cleanup }}
{{- include "raylog.reconcilerAccess" (dict "root" . "suffix" "-hooks" "annotations" $annotations) }}
{{- $token := dict "name" .Release.Name "key" "auth_token" "optional" true }}
{{- $rayAccess := list
      (dict "name" "RAY_AUTH_MODE" "value" "token")
      (dict "name" "RAY_AUTH_TOKEN" "valueFrom" (dict "secretKeyRef" $token)) }}
{{- range $command, $events := dict "prepare" "pre-upgrade,pre-rollback" "delete" "pre-delete" }}
{{- $env := ternary $rayAccess list (eq $command "delete") }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "raylog.reconcilerMetadata" (list $ (print "-" $command)) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-delete-policy: {{ $cleanup }}
spec:
  activeDeadlineSeconds: 900
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        app.kubernetes.io/name: {{ $.Release.Name }}-{{ $command }}
    spec:
      restartPolicy: Never
      {{- include "raylog.reconcilerPod" (dict "root" $ "suffix" "-hooks" "command" $command "env" $env) | nindent 6 }}
{{- end }}
