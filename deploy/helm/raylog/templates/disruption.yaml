# Evicts one broker at a time. The reconciler keeps minAvailable at the number of brokers minus one.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "raylog.metadata" (list . "-brokers") | nindent 2 }}
spec:
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ .Release.Name }}-broker
