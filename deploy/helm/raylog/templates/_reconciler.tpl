{{/* The pods that run files/reconciler.py, and their access to Kubernetes. */}}

{{/* Takes the root context and a suffix for the release's name. */}}
{{- define "raylog.reconcilerMetadata" -}}
{{ include "raylog.metadata" . }}
labels:
  app.kubernetes.io/component: reconciler
{{- end }}

{{/* Takes `root`, the `suffix` of the account's name, and the objects' `annotations`. */}}
{{- define "raylog.reconcilerAccess" }}
{{- $release := .root.Release.Name }}
{{- $metadata := print (include "raylog.reconcilerMetadata" (list .root .suffix)) "\nannotations: " (toJson .annotations) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- $metadata | nindent 2 }}
rules:
  - apiGroups: [ray.io]
    resources: [rayclusters]
    resourceNames: [{{ quote $release }}]
    verbs: [get, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    resourceNames: [{{ $release }}-brokers]
    verbs: [get, patch]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, patch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $release }}{{ .suffix }}}
subjects:
  - {kind: ServiceAccount, name: {{ $release }}{{ .suffix }}, namespace: {{ quote .root.Release.Namespace }}}
{{- end }}

{{/* A pod's spec. Takes `root`, its account's `suffix`, the `command`, and optionally `env` and `secrets`. */}}
{{- /* `secrets` maps a volume's name to a Secret. Unlike a variable, a volume follows a Secret that changes or appears. */}}
{{- define "raylog.reconcilerPod" -}}
serviceAccountName: {{ .root.Release.Name }}{{ .suffix }}
{{ include "raylog.pod" .root }}
{{- include "raylog.headPlacement" .root }}
containers:
  - name: reconciler
    {{- include "raylog.container" .root | nindent 4 }}
    resources:
      requests: {cpu: 10m, memory: 64Mi}
      limits: {memory: 512Mi}
    env:
      - {name: RELEASE, value: {{ quote .root.Release.Name }}}
      {{- range .env }}
      - {{ toJson . }}
      {{- end }}
    {{- with .secrets }}
    volumeMounts:
      {{- range $name, $_ := . }}
      - {name: {{ $name }}, mountPath: /etc/raylog-{{ $name }}, readOnly: true}
      {{- end }}
    {{- end }}
    command:
      - python
      - -c
      - |
        {{- $import := `from deploy\.helm\.raylog\.files\.rollout import \([^)]*\)` }}
        {{- regexReplaceAllLiteral $import (.root.Files.Get "files/reconciler.py") (.root.Files.Get "files/rollout.py") | trim | nindent 8 }}
    args: [{{ .command }}]
{{- with .secrets }}
volumes:
  {{- range $name, $secret := . }}
  - {name: {{ $name }}, secret: {secretName: {{ quote $secret }}, optional: true}}
  {{- end }}
{{- end }}
{{- end }}
