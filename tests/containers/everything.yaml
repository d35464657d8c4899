# Sets the chart's values that no example does.
image: {tag: "7", pullSecrets: [registry]}
envSecrets: [store]
head:
  podAnnotations: {karpenter.sh/do-not-disrupt: "true"}
  nodeSelector: {pool: system}
  tolerations: [{key: kafka, operator: Exists}]
brokers:
  podAnnotations: {example.com/note: "a: {{ b }}"}
  minPerZone: 2
  drainTimeoutSeconds: 300
  tolerations: [{key: kafka, operator: Exists}]
wal:
  default: ebs
  disks: {volumes: {b1: b}, size: 1Ti}
  shared: {mountPath: /mnt/shared}
listeners:
  external:
    port: 443
    clientCertificates: true
    zoneHosts: {b: b.example.com}
    proxySources: [10.0.0.0/24, 10.0.1.0/24]
    service:
      annotations: {service.beta.kubernetes.io/aws-load-balancer-proxy-protocol: "*"}
      loadBalancerClass: service.k8s.aws/nlb
      sourceRanges: [192.0.2.0/24]
schemaRegistry: {enabled: true, listener: external}
config:
  leaders: 2
  broker: {log.retention.ms: 31536000000, super.users: "User:ann"}
  limits: {gateway: {connections_max: 20000}}
  catalog: {name: "a \"b\" \\ & é\n{{ c }}"}
