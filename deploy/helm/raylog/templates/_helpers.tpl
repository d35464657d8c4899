{{/* The name and namespace of an object. Takes the root context and a suffix for the release's name. */}}
{{- define "raylog.metadata" -}}
name: {{ print (first .).Release.Name (last .) | quote }}
namespace: {{ (first .).Release.Namespace | quote }}
{{- end }}

{{/* The enabled listeners, by name. */}}
{{- define "raylog.listeners" -}}
{{ ternary .Values.listeners (pick .Values.listeners "internal") .Values.listeners.external.enabled | toYaml }}
{{- end }}

{{/* The name of the shared WAL's claim, or nothing if there is no such WAL. */}}
{{- define "raylog.sharedClaim" -}}
{{ if .Values.wal.shared.efsVolumeHandle }}{{ .Release.Name }}-efs
{{- else if .Values.wal.shared.nfsExport }}{{ .Release.Name }}-nfs
{{- else }}{{ .Values.wal.shared.existingClaim }}{{ end }}
{{- end }}

{{/* Writes a table as lines of DOTTED.NAME=VALUE. Takes the table and the prefix of its names. */}}
{{- define "raylog.flat" }}
{{- range $key, $value := first . }}
{{- if kindIs "map" $value }}
{{- include "raylog.flat" (list $value (print (last $) $key ".")) }}
{{- else if not (kindIs "invalid" $value) }}
{{ last $ }}{{ $key }}={{ toRawJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/*
Writes a table as TOML. Takes the table and the prefix of its subtables' names.
Helm reads every number as a float, so toToml may write 2 as 2.0, which Raylog rejects.
*/}}
{{- define "raylog.toml" }}
{{- range $key, $value := first . }}
{{- if not (or (kindIs "map" $value) (kindIs "invalid" $value)) }}
{{ toRawJson $key }} = {{ toRawJson $value }}
{{- end }}
{{- end }}
{{- range $key, $value := first . }}
{{- if and (kindIs "map" $value) $value }}
{{- $name := print (last $) (toRawJson $key) }}
[{{ $name }}]
{{- include "raylog.toml" (list $value (print $name ".")) }}
{{- end }}
{{- end }}
{{- end }}
