{{/* The group of the head pod. */}}
{{- define "raylog.headGroup" -}}
serviceType: ClusterIP
rayStartParams:
  num-cpus: "0"
  object-store-memory: "80000000"
  dashboard-host: 0.0.0.0
labels:
  raylog.io/node: head
template:
  metadata:
    annotations: {{ .Values.head.podAnnotations | default dict | toJson }}
    labels:
      {{- include "raylog.podLabels" (list . "head") | nindent 6 }}
  spec:
    serviceAccountName: {{ quote .Release.Name }}
    {{- include "raylog.pod" . | nindent 4 }}
    terminationGracePeriodSeconds: 15
    {{- include "raylog.headPlacement" . | indent 4 }}
    containers:
      - name: ray-head
        {{- include "raylog.rayContainer" . | nindent 8 }}
        # KubeRay runs this before it starts Ray. The guard suspends the GCS while the head is cut off, and the
        # second program serves Ray's job API over TLS.
        args:
          - >-
            (python -m raylog.actors.startup.ray_guard 127.0.0.1:6379 &);
            (python -m raylog.actors.startup.dashboard_tls serve 8266 8265 &)
        resources: {{ toJson .Values.head.resources }}
        # Kubernetes 1.35 and newer copy the node's zone to the pod. The group's `labels` cannot refer to a variable.
        env:
          - name: POD_ZONE
            valueFrom:
              fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
          - {name: RAY_OVERRIDE_LABELS, value: '{"raylog.io/head-zone": "$(POD_ZONE)"}'}
          - {name: RAYLOG_RAY_TLS, value: "1"}
          - {name: RAYLOG_RAY_NAMES, value: {{ .Release.Name }}-head-svc}
          # Each version keeps Ray's state in its own namespace in Redis. KubeRay's annotation has the RayCluster's UID.
          - name: CLUSTER_UID
            valueFrom:
              fieldRef: {fieldPath: "metadata.annotations['ray.io/external-storage-namespace']"}
          - {name: RAY_external_storage_namespace, value: {{ print "$(CLUSTER_UID)-" (include "raylog.version" .) | quote }}}
        {{- with .Values.sasl.adminSecretName }}
          # The job that raylog-start submits runs in this container.
          - name: RAYLOG_ADMIN
            valueFrom:
              secretKeyRef: {name: {{ quote . }}, key: admin}
        {{- end }}
        volumeMounts:
          - {name: config, mountPath: /etc/raylog, readOnly: true}
          {{- if .Values.tls.secretName }}
          - {{ include "raylog.tlsMount" . }}
          {{- end }}
      - name: raylog-start
        {{- include "raylog.container" . | nindent 8 }}
        resources:
          requests: {cpu: 10m, memory: 256Mi}
          limits: {memory: 512Mi}
        env:
          - {name: RAY_AUTH_MODE, value: token}
          - name: RAY_AUTH_TOKEN
            valueFrom:
              secretKeyRef: {name: {{ quote .Release.Name }}, key: auth_token}
        command: [bash, -c]
        args:
          - |
            trap exit TERM
            {
              until wget -qO /dev/null http://127.0.0.1:8265/api/gcs_healthz; do sleep 1; done
              until ray job submit --address http://127.0.0.1:8265 -- bash -c \
                'raylog start --if-not-running --config /etc/raylog/raylog.toml'
              do sleep 5; done
              exec sleep infinity
            } & wait
    volumes:
      - name: config
        configMap: {name: {{ .Release.Name }}-config}
      - name: kubernetes
        projected:
          sources:
            - serviceAccountToken: {path: token}
            - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
      {{- if .Values.tls.secretName }}
      - {{ include "raylog.tlsVolume" . }}
      {{- end }}
{{- end }}
