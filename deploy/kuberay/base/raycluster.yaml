# Raylog's Ray cluster: a head pod that only coordinates (num-cpus: "0"), and one group of brokers per zone. All records
# are in the bucket, so any pod can be deleted at any time. A group's labels become Ray node labels, which tell Raylog
# each node's zone (and, in ../ebs, its volume).
#
# To scale out, raise a group's minReplicas, and minAvailable in disruption.yaml. Raylog's processes reserve no CPUs.
# The autoscaler adds nodes for other Ray workloads, and never shrinks a group below minReplicas.
apiVersion: ray.io/v1
kind: RayCluster
metadata:
  name: raylog
spec:
  rayVersion: 2.61.0
  # Ray requires an authentication token. KubeRay creates it as the Secret `raylog`, and passes it to Ray's containers.
  # With RAYLOG_RAY_TLS, each of them issues its own certificate from the token, so that Ray's calls are encrypted.
  authOptions:
    mode: token
  # Ray's Global Control Service (GCS) keeps its state in Redis, so brokers keep running and restarts are remembered
  # while the head pod is replaced. Create the Secret yourself (docs/guides/kubernetes.md). It must contain only the
  # password, without a trailing newline.
  gcsFaultToleranceOptions:
    redisAddress: redis.raylog.svc.cluster.local:6379
    redisPassword:
      valueFrom:
        secretKeyRef:
          name: raylog-redis
          key: password
  enableInTreeAutoscaling: true
  autoscalerOptions:
    version: v2
    upscalingMode: Default
    # Ray removes a pod this long after Raylog has drained it. It keeps any pod in which Raylog's processes run.
    idleTimeoutSeconds: 60
    env:
      - {name: RAYLOG_RAY_TLS, value: "1"}
    securityContext: &unprivileged
      allowPrivilegeEscalation: false
      capabilities:
        drop: [ALL]
    # Only the autoscaler gets credentials for the Kubernetes API, which it calls to request pods.
    volumeMounts:
      - {name: kubernetes, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
  headGroupSpec:
    serviceType: ClusterIP
    rayStartParams:
      num-cpus: "0"
      object-store-memory: "80000000"
      dashboard-host: 0.0.0.0
    labels:
      raylog.io/node: head
    template:
      metadata:
        labels:
          app.kubernetes.io/name: raylog-head
      spec:
        serviceAccountName: raylog
        # Keep this short. Brokers keep serving without a head pod, but failed processes are not restarted until the new
        # head pod is up.
        terminationGracePeriodSeconds: 15
        securityContext: &pod
          runAsNonRoot: true
          runAsUser: 1000
          runAsGroup: 1000
          fsGroup: 1000
          fsGroupChangePolicy: OnRootMismatch
          seccompProfile:
            type: RuntimeDefault
        containers:
          - name: ray-head
            image: raylog
            securityContext: *unprivileged
            # KubeRay runs this before it starts Ray. The guard suspends the GCS while the head is cut off from the
            # other zones, so that it cannot declare their brokers dead, in its memory or in Redis. The second
            # program serves Ray's job API over TLS, because its requests carry the token.
            args:
              - >-
                (python -m raylog.actors.startup.ray_guard 127.0.0.1:6379 &);
                (python -m raylog.actors.startup.dashboard_tls serve 8266 8265 &)
            resources:
              requests: {cpu: "1", memory: 4Gi}
              limits: {memory: 4Gi}
            # Tells Raylog the head's zone, so that the standby controller runs in another. Kubernetes 1.35 and newer
            # copy the zone from the node to the pod. The group's `labels` cannot refer to a variable.
            env:
              - name: POD_ZONE
                valueFrom:
                  fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
              - {name: RAY_OVERRIDE_LABELS, value: '{"raylog.io/head-zone": "$(POD_ZONE)"}'}
              - {name: RAYLOG_RAY_TLS, value: "1"}
              # The head's certificate must cover the Service through which the brokers join.
              - {name: RAYLOG_RAY_NAMES, value: raylog-head-svc}
            ports: &ports
              - {name: kafka, containerPort: 9092}
              - {name: metrics, containerPort: 9404}
            volumeMounts:
              - {name: config, mountPath: /etc/raylog, readOnly: true}
          # Starts Raylog once Ray responds. If only the head pod was replaced, Raylog is already running. The shell is
          # PID 1, so it exits on SIGTERM only because of the trap, which can run only during `wait`.
          - name: raylog-start
            image: raylog
            securityContext: *unprivileged
            resources:
              requests: {cpu: 10m, memory: 256Mi}
              limits: {memory: 512Mi}
            env:
              - {name: RAY_AUTH_MODE, value: token}
              - name: RAY_AUTH_TOKEN
                valueFrom:
                  secretKeyRef:
                    name: raylog
                    key: auth_token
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
            configMap:
              name: raylog-config
          - name: kubernetes
            projected:
              sources:
                - serviceAccountToken: {path: token}
                - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
  workerGroupSpecs:
    - groupName: a
      replicas: 1
      minReplicas: 1
      maxReplicas: 8
      rayStartParams: &start
        object-store-memory: "80000000"
      labels:
        ray.io/availability-zone: us-east-1a
      template:
        metadata: &broker
          labels:
            app.kubernetes.io/name: raylog-broker
        spec:
          serviceAccountName: raylog
          automountServiceAccountToken: false
          terminationGracePeriodSeconds: 120
          securityContext: *pod
          nodeSelector:
            topology.kubernetes.io/zone: us-east-1a
          containers: &containers
            - name: ray-worker
              image: raylog
              securityContext: *unprivileged
              env:
                # How long brokers keep running while Ray's GCS is unavailable. KubeRay's default is ten minutes.
                - {name: RAY_gcs_rpc_server_reconnect_timeout_s, value: "604800"}
                - {name: RAYLOG_RAY_TLS, value: "1"}
                - name: POD_IP
                  valueFrom:
                    fieldRef:
                      fieldPath: status.podIP
              resources:
                requests: {cpu: "4", memory: 8Gi}
                limits: {memory: 8Gi}
              ports: *ports
              # A broker is ready unless it is starting, draining or cut off. The Services and the disruption budget
              # rely on this probe. The head must not have it: brokers join Ray through the head's Service, which has to
              # work before Raylog starts and after `raylog stop`.
              readinessProbe:
                httpGet: {path: /ready, port: metrics}
                periodSeconds: 5
                timeoutSeconds: 4
              # Moves this broker's partitions to other nodes while it still serves clients. Any partitions that remain
              # at the timeout fail over. If the metrics port is closed, Raylog has stopped and there is nothing to move.
              lifecycle:
                preStop:
                  exec:
                    command:
                      - bash
                      - -c
                      - '! (: </dev/tcp/127.0.0.1/9404) 2>/dev/null || raylog drain "$POD_IP" --timeout 90'
    - groupName: b
      replicas: 1
      minReplicas: 1
      maxReplicas: 8
      rayStartParams: *start
      labels:
        ray.io/availability-zone: us-east-1b
      template:
        metadata: *broker
        spec:
          serviceAccountName: raylog
          automountServiceAccountToken: false
          terminationGracePeriodSeconds: 120
          securityContext: *pod
          nodeSelector:
            topology.kubernetes.io/zone: us-east-1b
          containers: *containers
    - groupName: c
      replicas: 1
      minReplicas: 1
      maxReplicas: 8
      rayStartParams: *start
      labels:
        ray.io/availability-zone: us-east-1c
      template:
        metadata: *broker
        spec:
          serviceAccountName: raylog
          automountServiceAccountToken: false
          terminationGracePeriodSeconds: 120
          securityContext: *pod
          nodeSelector:
            topology.kubernetes.io/zone: us-east-1c
          containers: *containers
