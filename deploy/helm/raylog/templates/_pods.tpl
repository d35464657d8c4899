{{/* The parts that the head pod and the broker pods have in common. */}}

{{- define "raylog.podLabels" -}}
app.kubernetes.io/name: {{ (first .).Release.Name }}-{{ last . }}
{{- if eq (first .).Values.cloud "azure" }}
azure.workload.identity/use: "true"
{{- end }}
{{- end }}

{{- define "raylog.pod" -}}
securityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "raylog.headPlacement" }}
{{- with .Values.head.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.head.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{/*
When this changes, the reconciler stops Raylog and replaces all pods together. The hash covers the settings with which
gateways open their ports and authenticate clients, because a running cluster cannot change those.
*/}}
{{- define "raylog.version" -}}
{{- $atStart := `(?m)^(broker\.)?(listener\.|sasl[._]|ssl\.|connections\.max\.reauth\.|controller\.listener\.).*$` }}
{{- $own := regexFindAll $atStart (include "raylog.flat" (list .Values.config "")) -1 }}
{{- $registry := ternary .Values.schemaRegistry.listener "" .Values.schemaRegistry.enabled }}
{{- $hash := list (include "raylog.listenerSettings" . | fromYaml) $own $registry | toJson | sha256sum | trunc 8 }}
{{- print .Chart.AppVersion "-ray" .Values.image.rayVersion "-" $hash }}
{{- end }}

{{/*
Annotates a group's pod template with its version, and with a hash by which the reconciler recognises outdated pods.
Takes the root context, the group as YAML, and anything else that its pods read only when they start. The group's size
is not part of the hash.
*/}}
{{- define "raylog.withRevision" -}}
{{- $group := index . 1 | fromYaml }}
{{- $_ := set $group.template.metadata.annotations "raylog.io/version" (include "raylog.version" (first .)) }}
{{- $hash := list (omit $group "replicas" "minReplicas" "maxReplicas") (slice . 2) | toJson | sha256sum | trunc 16 }}
{{- $_ := set $group.template.metadata.annotations "raylog.io/revision" $hash }}
{{- toYaml $group }}
{{- end }}

{{- define "raylog.unprivileged" -}}
{allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
{{- end }}

{{- define "raylog.container" -}}
image: {{ print .Values.image.repository ":" (.Values.image.tag | default .Chart.AppVersion) | quote }}
securityContext: {{ include "raylog.unprivileged" . }}
{{- end }}

{{- define "raylog.ports" -}}
- {name: kafka, containerPort: 9092}
{{- if .Values.listeners.external.enabled }}
- {name: external, containerPort: 9094}
{{- end }}
{{- if .Values.schemaRegistry.enabled }}
- {name: registry, containerPort: 8081}
{{- end }}
- {name: metrics, containerPort: 9404}
{{- end }}

{{- define "raylog.rayContainer" -}}
{{ include "raylog.container" . }}
ports:
  {{- include "raylog.ports" . | nindent 2 }}
{{- with .Values.envSecrets }}
envFrom:
  {{- range . }}
  - secretRef: {name: {{ quote . }}}
  {{- end }}
{{- end }}
{{- end }}

{{/* The Secret is mounted whole, because Kubernetes does not update a subPath when a certificate is renewed. */}}
{{- define "raylog.tlsMount" -}}
{name: tls, mountPath: /etc/raylog-tls, readOnly: true}
{{- end }}

{{- define "raylog.tlsVolume" -}}
{name: tls, secret: {secretName: {{ quote .Values.tls.secretName }}}}
{{- end }}
