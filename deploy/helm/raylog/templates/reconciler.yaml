{{- include "raylog.reconcilerAccess" (dict "root" . "suffix" "-reconciler" "annotations" dict) }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "raylog.reconcilerMetadata" (list . "-reconciler") | nindent 2 }}
spec:
  # One replica stands by, so that it can replace the head if the other is lost with it.
  replicas: 2
  strategy: {type: Recreate}
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ .Release.Name }}-reconciler
  template:
    metadata:
      labels:
        app.kubernetes.io/name: {{ .Release.Name }}-reconciler
    spec:
      {{- $env := list (dict "name" "POD_NAME" "valueFrom" (dict "fieldRef" (dict "fieldPath" "metadata.name"))) }}
      {{- $secrets := dict "redis" .Values.redis.secretName "token" .Release.Name }}
      {{- include "raylog.reconcilerPod" (dict "root" . "suffix" "-reconciler" "command" "run" "env" $env "secrets" $secrets) | nindent 6 }}
      # Only preferred, because head.nodeSelector may allow a single zone, or nodes without one.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: {{ .Release.Name }}-reconciler
{{- if .Values.networkPolicy.enabled }}
---
# Lets the reconciler and the uninstall hook stop Raylog through Ray's job API, which has TLS on 8266.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "raylog.reconcilerMetadata" (list . "-stop") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: {{ .Release.Name }}-head
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 8265
        - port: 8266
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: {{ .Release.Name }}-reconciler
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: {{ .Release.Name }}-delete
{{- end }}
