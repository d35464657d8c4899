# Raylog's compute config for Anyscale:
#   anyscale compute-config create -n raylog -f deploy/anyscale/compute.yaml
# The instance role, which is set on the Anyscale cloud, needs the permissions in deploy/aws/bucket-policy.json. The
# subnets need a gateway endpoint for S3 (docs/guides/bucket.md).
zones: [us-east-1a, us-east-1b, us-east-1c]
enable_cross_zone_scaling: true
# Anyscale removes a node this long after Raylog has drained it: https://docs.anyscale.com/configuration/compute/advanced
flags:
  idle_termination_seconds: 60
# Makes Anyscale spread the nodes evenly: https://docs.anyscale.com/platform/services/multi-az-guide
advanced_instance_config:
  TagSpecifications:
    - ResourceType: instance
      Tags:
        - {Key: as-feature-enable-multi-az-serve, Value: "true"}
head_node:
  instance_type: m7i.xlarge
  resources:
    CPU: 0
worker_nodes:
  - name: broker
    instance_type: c6in.xlarge
    min_nodes: 3
    max_nodes: 8
    market_type: ON_DEMAND
