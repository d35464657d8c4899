{{- include "raylog.reconcilerAccess" (dict "root" . "suffix" "-reconciler" "annotations" dict) }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "raylog.reconcilerMetadata" (list . "-reconciler") | nindent 2 }}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ .Release.Name }}-reconciler
  template:
    metadata:
      labels:
        app.kubernetes.io/name: {{ .Release.Name }}-reconciler
    spec:
      {{- include "raylog.reconcilerPod" (dict "root" . "suffix" "-reconciler" "command" "run") | nindent 6 }}
{{- if .Values.networkPolicy.enabled }}
---
# Lets the uninstall hook stop Raylog through Ray's job API.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "raylog.reconcilerMetadata" (list . "-delete") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: {{ .Release.Name }}-head
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 8265
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: {{ .Release.Name }}-delete
{{- end }}
