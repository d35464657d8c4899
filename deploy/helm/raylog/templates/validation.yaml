{{- /* Rejects values that contradict each other. values.schema.json checks each value alone. */}}
{{- $disks := .Values.wal.disks }}
{{- $shared := .Values.wal.shared }}
{{- $external := .Values.listeners.external }}

{{- if not (regexMatch "^[a-z][a-z0-9-]{0,31}$" .Release.Name) }}
  {{- fail "Services are named after the release: use at most 32 letters, digits and hyphens, starting with a letter." }}
{{- end }}
{{- if .Release.IsInstall }}
  {{- if dig "metadata" "deletionTimestamp" "" (lookup "ray.io/v1" "RayCluster" .Release.Namespace .Release.Name) }}
    {{- fail "The RayCluster of an earlier release is still being deleted: wait until it is gone, and try again." }}
  {{- end }}
{{- end }}
{{- if gt (int .Values.brokers.minPerZone) (int .Values.brokers.maxPerZone) }}
  {{- fail "brokers.minPerZone exceeds brokers.maxPerZone: raise the maximum." }}
{{- end }}
{{- range $setting, $keys := dict
      "wal.disks.volumes" (values $disks.volumes)
      "wal.disks.replicaZones" $disks.replicaZones
      "listeners.external.zoneHosts" (keys $external.zoneHosts) }}
  {{- range $keys }}
    {{- if not (hasKey $.Values.zones .) }}
      {{- fail (printf "%s names the unknown zone '%s': use a key of zones." $setting .) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- range $key, $instead := dict
      "store" "store" "wal" "wal" "default_wal" "wal.default" "listen" "listeners" "advertise" "listeners"
      "registry" "schemaRegistry" "registry_port" "schemaRegistry" "registry_listener" "schemaRegistry"
      "tls_key" "tls" "metrics" "serviceMonitor" }}
  {{- if hasKey $.Values.config $key }}
    {{- fail (printf "config.%s is managed by the chart: use the value %s instead." $key $instead) }}
  {{- end }}
{{- end }}
{{- /* A false or empty value lets the bucket forget that it required this protection. */}}
{{- range $key, $instead := dict "sasl" "listeners" "tls_certificate" "tls" "tls_client_ca" "tls" }}
  {{- if get $.Values.config $key }}
    {{- fail (printf "config.%s is managed by the chart: use the value %s instead." $key $instead) }}
  {{- end }}
{{- end }}
{{- /* Raylog would refuse such values too, but only after the reconciler has stopped the running cluster. */}}
{{- $config := lookup "v1" "ConfigMap" .Release.Namespace (print .Release.Name "-config") }}
{{- $running := dig "data" "raylog.toml" "" $config }}
{{- $isOpen := and (not $external.enabled) (eq .Values.listeners.internal.protocol "PLAINTEXT") }}
{{- if and $isOpen (contains (print `"store" = ` (toRawJson .Values.store)) $running) }}
  {{- range list
        (list "SASL" ":SASL_" "sasl" "false")
        (list "TLS" ".ssl.keystore.location" "tls_certificate" `""`)
        (list "client certificates" ".ssl.client.auth" "tls_client_ca" `""`) }}
    {{- if and (contains (index . 1) $running) (not (hasKey $.Values.config (index . 2))) }}
      {{- fail (printf "The running cluster requires %s, which these values omit: pass its values again, or set config.%s to %s to remove that protection." (first .) (index . 2) (last .)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- range list "listeners" "advertised.listeners" "listener.security.protocol.map" }}
  {{- if hasKey ($.Values.config.broker | default dict) . }}
    {{- fail (printf "config.broker.%s is managed by the chart: use the value listeners instead." .) }}
  {{- end }}
{{- end }}

{{- $classes := keys .Values.wal.classes }}
{{- if $disks.volumes }}
  {{- $classes = append $classes $disks.class }}
  {{- if and (eq .Values.cloud "other") (not $disks.storageClass) }}
    {{- fail "The chart has no StorageClass for this cloud: set wal.disks.storageClass." }}
  {{- end }}
  {{- if and (eq .Values.cloud "gcp") (not $disks.storageClass) }}
    {{- range $disks.volumes }}
      {{- if not (and (eq (len $disks.replicaZones) 2) (has . $disks.replicaZones)) }}
        {{- fail (printf "A regional disk spans two zones: set wal.disks.replicaZones to '%s' and one other." .) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if include "raylog.sharedClaim" . }}
  {{- $classes = append $classes $shared.class }}
  {{- if gt (len (compact (list $shared.nfsExport $shared.efsVolumeHandle $shared.existingClaim))) 1 }}
    {{- fail "wal.shared has several of nfsExport, efsVolumeHandle and existingClaim: set only one." }}
  {{- end }}
  {{- if and $disks.volumes (eq $disks.mountPath $shared.mountPath) }}
    {{- fail "wal.disks and wal.shared have the same mountPath: change it for the class that you are adding." }}
  {{- end }}
{{- else if $shared.relay }}
  {{- fail "wal.shared.relay needs a file system: set wal.shared.nfsExport, efsVolumeHandle or existingClaim." }}
{{- end }}
{{- if ne (len $classes) (len (uniq $classes)) }}
  {{- fail "Two WAL classes have the same name: change wal.disks.class or wal.shared.class." }}
{{- end }}
{{- if not (has .Values.wal.default $classes) }}
  {{- fail (printf "wal.default is not a declared class: choose one of %s." (sortAlpha $classes | join ", ")) }}
{{- end }}

{{- $protocols := "" }}
{{- range $name, $listener := include "raylog.listeners" . | fromYaml }}
  {{- $protocols = print $protocols " " .protocol }}
  {{- if and .clientCertificates (not (contains "SSL" .protocol)) }}
    {{- fail (printf "listeners.%s.clientCertificates needs TLS: use the protocol SSL or SASL_SSL." $name) }}
  {{- end }}
{{- end }}
{{- if eq (contains "SSL" $protocols) (empty .Values.tls.secretName) }}
  {{- fail "TLS needs tls.secretName and a listener with the protocol SSL or SASL_SSL: set both, or neither." }}
{{- end }}
{{- if eq (contains "SASL" $protocols) (empty .Values.sasl.adminSecretName) }}
  {{- fail "SASL needs sasl.adminSecretName and a listener with a SASL protocol: set both, or neither." }}
{{- end }}
{{- if .Values.schemaRegistry.enabled }}
  {{- $listener := get (include "raylog.listeners" . | fromYaml) .Values.schemaRegistry.listener }}
  {{- if not $listener }}
    {{- fail "schemaRegistry.listener names a disabled listener: use internal, or set listeners.external.enabled." }}
  {{- end }}
  {{- if and (eq $listener.protocol "SASL_PLAINTEXT") (not .Values.config.sasl_plain_without_tls) }}
    {{- fail "The registry's clients would send passwords unencrypted: set schemaRegistry.listener to one with TLS." }}
  {{- end }}
{{- end }}
{{- if $external.enabled }}
  {{- if not $external.host }}
    {{- fail "listeners.external.host is empty: set it to the DNS name or IP address of the load balancer." }}
  {{- end }}
  {{- $authenticates := or (contains "SASL" $external.protocol) $external.clientCertificates }}
  {{- if and (eq $external.service.type "LoadBalancer") (not $authenticates) (not $external.service.sourceRanges) }}
    {{- fail "listeners.external would be open to everyone: use SASL, clientCertificates or service.sourceRanges." }}
  {{- end }}
{{- end }}
