{{- define "raylog.walClasses" }}
{{- range $name, $url := .Values.wal.classes }}
{{ quote $name }}: {{ quote $url }}
{{- end }}
{{- with .Values.wal.disks }}
{{- if .volumes }}
{{ quote .class }}: file://{{ .mountPath }}?label=raylog.io/{{ .class }}
{{- end }}
{{- end }}
{{- if include "raylog.sharedClaim" . }}
{{- with .Values.wal.shared }}
{{ quote .class }}: file://{{ .mountPath }}?resource=raylog-{{ .class }}
{{- end }}
{{- end }}
{{- end }}

{{- define "raylog.listenerSettings" }}
{{- $internal := .Values.listeners.internal }}
{{- $external := .Values.listeners.external }}
{{- if $external.enabled }}
listeners: INTERNAL://0.0.0.0:9092,EXTERNAL://0.0.0.0:9094
advertised.listeners: INTERNAL://:9092,EXTERNAL://{{ $external.host }}:{{ $external.port }}
listener.security.protocol.map: INTERNAL:{{ $internal.protocol }},EXTERNAL:{{ $external.protocol }}
listener.name.external.raylog.load.balancer: true
{{- with $external.zoneHosts }}
listener.name.external.raylog.load.balancer.zones:
  {{- range $key, $host := . }}
  - {{ get $.Values.zones $key }}={{ $host }}:{{ $external.port }}
  {{- end }}
{{- end }}
{{- with $external.proxySources }}
listener.name.external.raylog.proxy.sources: {{ toJson . }}
{{- end }}
{{- else }}
listeners: INTERNAL://0.0.0.0:9092
advertised.listeners: INTERNAL://:9092
listener.security.protocol.map: INTERNAL:{{ $internal.protocol }}
{{- end }}
{{- range $name, $listener := include "raylog.listeners" . | fromYaml }}
{{- if contains "SSL" .protocol }}
listener.name.{{ $name }}.ssl.keystore.location: /etc/raylog-tls/tls.crt
listener.name.{{ $name }}.raylog.ssl.key.location: /etc/raylog-tls/tls.key
{{- end }}
{{- if .clientCertificates }}
listener.name.{{ $name }}.ssl.truststore.location: /etc/raylog-tls/ca.crt
listener.name.{{ $name }}.ssl.client.auth: required
{{- end }}
{{- end }}
{{- end }}

{{- $settings := dict "store" .Values.store "metrics" "0.0.0.0:9404" "default_wal" .Values.wal.default }}
{{- $_ := set $settings "wal" (include "raylog.walClasses" . | fromYaml) }}
{{- if or .Values.listeners.external.enabled (ne .Values.listeners.internal.protocol "PLAINTEXT") }}
{{- $_ = set $settings "broker" (include "raylog.listenerSettings" . | fromYaml) }}
{{- /* A running cluster keeps an omitted setting, so a permission that leaves the values is revoked explicitly. */}}
{{- range $name, $default := dict "super.users" "" "allow.everyone.if.no.acl.found" false }}
{{- if not (contains (print $name "=") (include "raylog.flat" (list $.Values.config ""))) }}
{{- $_ = set $settings.broker $name $default }}
{{- end }}
{{- end }}
{{- else }}
{{- /* A named plaintext listener would let forgotten values drop the TLS that a bucket requires. */}}
{{- $_ = set $settings "listen" "0.0.0.0:9092" }}
{{- end }}
{{- if .Values.schemaRegistry.enabled }}
{{- $_ = set $settings "registry" true }}
{{- if eq .Values.schemaRegistry.listener "external" }}
{{- $_ = set $settings "registry_listener" "EXTERNAL" }}
{{- end }}
{{- end }}
{{- if .Values.wal.shared.relay }}
{{- $_ = set $settings "relay" .Values.wal.shared.mountPath }}
{{- end }}
{{- if .Values.scalingPolicy }}
{{- $_ = set $settings "scaling_policy" "/etc/raylog/scaling_policy.py" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "raylog.metadata" (list . "-config") | nindent 2 }}
data:
  {{- with .Values.scalingPolicy }}
  scaling_policy.py: {{ toJson . }}
  {{- end }}
  raylog.toml: |
    {{- include "raylog.toml" (list (mergeOverwrite $settings .Values.config) "") | trim | nindent 4 }}
