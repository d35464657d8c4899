{{- /*
Each hook has an account of its own. A release of an earlier chart has no reconciler, and Argo CD before 3.3.5 recognises
pre-delete only if it is the annotation's whole value.
*/}}
{{- $cleanup := "before-hook-creation,hook-succeeded" }}
{{- range $command, $events := dict "prepare" "pre-upgrade,pre-rollback" "confirm" "post-upgrade,post-rollback" "delete" "pre-delete" }}
{{- $secrets := ternary (dict "token" $.Release.Name) dict (eq $command "delete") }}
{{- $suffix := print "-" $command }}
{{- $annotations := dict "helm.sh/hook" $events "helm.sh/hook-weight" "-1" "helm.sh/hook-delete-policy" $cleanup }}
---
{{- include "raylog.reconcilerAccess" (dict "root" $ "suffix" $suffix "annotations" $annotations) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "raylog.reconcilerMetadata" (list $ $suffix) | nindent 2 }}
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
      {{- include "raylog.reconcilerPod" (dict "root" $ "suffix" $suffix "command" $command "secrets" $secrets) | nindent 6 }}
{{- end }}
