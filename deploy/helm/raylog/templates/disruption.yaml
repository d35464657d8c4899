# Evicts one pod at a time. That includes the head, because a broker needs it to drain. The reconciler keeps minAvailable
# at the number of pods minus one, and labels the head as evictable when it would only block the drain of its node.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "raylog.metadata" (list . "-brokers") | nindent 2 }}
spec:
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchExpressions:
      - {key: app.kubernetes.io/name, operator: In, values: [{{ .Release.Name }}-broker, {{ .Release.Name }}-head]}
      - {key: raylog.io/evictable, operator: DoesNotExist}
