# The chart's settings (docs/guides/kubernetes.md). deploy/helm/examples has a starting point for each cloud.
# Objects are named after the release. You must set cloud, store, zones, image.repository and redis.address.

# aws, gcp, azure or other. Selects the type of WAL disks, and enables Workload ID on Azure.
cloud: ""
# The bucket: s3://bucket/prefix, gs://bucket/prefix or az://container/prefix?account=NAME.
store: ""
# One group of brokers per zone, by a short name of your choice, as in {a: us-east-1a, b: us-east-1b}.
zones: {}

image:
  # The repository to which you pushed the image of deploy/Dockerfile.
  repository: ""
  # Defaults to the chart's version. Whatever its tag, the image must have that version of Raylog.
  tag: ""
  # Names of Secrets with the registry's credentials.
  pullSecrets: []
  # The version of Ray in the image. A change stops Raylog and replaces all pods together.
  rayVersion: 2.61.0

serviceAccount:
  # Names the cloud identity with which the pods access the bucket.
  annotations: {}
# Names of Secrets whose keys become environment variables, such as AWS_ACCESS_KEY_ID for an S3-compatible store.
envSecrets: []

# Ray's Global Control Service keeps its state in Redis, so that brokers keep running while the head pod is replaced.
# To survive the loss of any zone, Redis must fail over between zones with its data.
redis:
  # HOST:PORT, or rediss://HOST:PORT for TLS, without which the password of Redis is sent in plain text.
  address: ""
  # A Secret with the key `password`, without a trailing newline.
  secretName: raylog-redis

# The head pod only coordinates. Its nodeSelector and tolerations also apply to the reconciler, the hooks and the test.
# They should allow several zones, so that a lost head can restart in another.
head:
  resources:
    requests: {cpu: "1", memory: 4Gi}
    limits: {memory: 4Gi}
  nodeSelector: {}
  tolerations: []
  # {karpenter.sh/do-not-disrupt: "true"} keeps Karpenter from moving the head. A change replaces the pod.
  podAnnotations: {}

brokers:
  minPerZone: 1
  maxPerZone: 8
  resources:
    requests: {cpu: "4", memory: 8Gi}
    limits: {memory: 8Gi}
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  # How long a terminating broker may take to move its partitions. The remaining partitions fail over.
  drainTimeoutSeconds: 90

# Write-ahead log classes. A topic selects one with raylog.wal (docs/concepts/wal-classes.md).
wal:
  default: object
  # Classes that need no volume, by name: `object:` and `zones:` URLs.
  classes:
    object: "object:"
  # A file WAL on block volumes: EBS on AWS, regional disks on Google Cloud, and zone-redundant disks on Azure.
  disks:
    class: disk
    # Each volume adds one broker. Maps a name of your choice to a key of `zones`, as in {a1: a}.
    volumes: {}
    size: 100Gi
    mountPath: /mnt/raylog-wal
    # An existing StorageClass to use instead of the chart's.
    storageClass: ""
    # On Google Cloud, the two keys of `zones` between which the disks are replicated.
    replicaZones: []
  # A file WAL on a file system that all brokers mount. Set one of nfsExport, efsVolumeHandle and existingClaim.
  shared:
    class: shared
    # SERVER:/PATH of an NFS 4.1 export with the option `sync`, that user 1000 can write to, as on FSx for OpenZFS.
    nfsExport: ""
    # The ids of an EFS file system and of its access point for user 1000: fs-…::fsap-…
    # Give it Provisioned throughput, because Elastic throughput charges for every byte.
    efsVolumeHandle: ""
    # A ReadWriteMany claim on NFS, with the mount option `hard`, that user 1000 can write to.
    existingClaim: ""
    mountPath: /mnt/raylog-wal
    # Also passes records between zones through this file system. docs/guides/regional-file-system.md explains how to
    # change this in a running cluster.
    relay: false

# A protocol is PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL. clientCertificates enables mutual TLS.
# A change stops Raylog and replaces all pods together.
listeners:
  # Port 9092, for clients that can reach the pods. It advertises the pods' IP addresses.
  internal:
    protocol: PLAINTEXT
    clientCertificates: false
  # One TCP load balancer in front of all brokers, for all other clients.
  external:
    enabled: false
    protocol: SASL_SSL
    clientCertificates: false
    # The advertised address. Point this DNS name at the Service RELEASE-external.
    host: ""
    port: 9094
    # Adds the Service RELEASE-external-KEY for some keys of `zones`, as in {a: kafka-a.example.com}.
    # Add these names to the certificate.
    zoneHosts: {}
    # The load balancer's address ranges, if it sends PROXY protocol headers.
    proxySources: []
    service:
      # LoadBalancer, or ClusterIP behind a TCP proxy of your own.
      type: LoadBalancer
      # These two choose the kind of load balancer. A cloud's default is usually public.
      annotations: {}
      loadBalancerClass: ""
      # The client address ranges that the load balancer accepts. Empty accepts all, which is allowed only if the
      # listener authenticates its clients.
      sourceRanges: []

tls:
  # A Secret with the keys tls.crt and tls.key, and with ca.crt for client certificates.
  secretName: ""
sasl:
  # A Secret whose key `admin` holds NAME:PASSWORD of the first super user.
  adminSecretName: ""

# The built-in schema registry, on port 8081 of the Services inside Kubernetes.
schemaRegistry:
  enabled: false
  # The listener whose TLS and authentication the registry uses: internal or external. SASL_PLAINTEXT is rejected,
  # because HTTP clients would send their passwords unencrypted. If a service mesh encrypts the traffic, allow it with
  # config.sasl_plain_without_tls=true.
  listener: internal

# The Python source of a scaling policy (docs/guides/scaling-policies.md): --set-file scalingPolicy=policy.py.
scalingPolicy: ""

# Other settings of Raylog's configuration file (docs/configuration.md), as in {broker: {num.partitions: 6}}.
# Raylog checks them when it starts, whereas Helm checks all other values.
config: {}

networkPolicy:
  # Restricts Ray's ports, which allow running code as Raylog, to Raylog's pods and the KubeRay operator.
  enabled: true
serviceMonitor:
  # Needs the Prometheus Operator.
  enabled: false
  labels:
    release: prometheus
