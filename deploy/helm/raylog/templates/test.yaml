{{- /* The test has no client certificate. If the listener requires one, it only waits for the pods. */}}
{{- $env := list }}
{{- with .Values.listeners.internal }}
{{- if not .clientCertificates }}
{{- $env = append $env (dict "name" "PROTOCOL" "value" .protocol) }}
{{- end }}
{{- if contains "SASL" .protocol }}
{{- $admin := dict "name" $.Values.sasl.adminSecretName "key" "admin" }}
{{- $env = append $env (dict "name" "RAYLOG_ADMIN" "valueFrom" (dict "secretKeyRef" $admin)) }}
{{- end }}
{{- end }}
apiVersion: v1
kind: Pod
metadata:
  {{- include "raylog.reconcilerMetadata" (list . "-test") | nindent 2 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  {{- include "raylog.reconcilerPod" (dict "root" . "suffix" "-reconciler" "command" "test" "env" $env) | nindent 2 }}
