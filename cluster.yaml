# Runs Raylog on AWS with `ray up cluster.yaml`: two nodes in each of three zones, with all data in one S3 bucket. The
# head node serves the clients in its zone but runs no leader processes. The cluster survives the loss of any zone. If
# that is the head's, a standby controller serves for up to a week, until the head returns or you replace it.
# This is the cluster that `raylog cost estimate --write 240MiB/s` prices. For a third of that load, lower each
# min_workers by one.
#
# See docs/guides/cloud-vms.md for instructions. `raylog cost estimate` sizes the machines for a workload. deploy/aws
# has the IAM policies, and variants of this file with a file WAL on EBS, EFS or FSx.
#
# `raylog cluster-file` fills in this file from a CloudFormation stack (deploy/aws/stack.yaml). To fill it in by hand
# instead, first create the bucket, one subnet per zone, and two instance profiles:
#   raylog       with deploy/aws/bucket-policy.json
#   raylog-head  with that policy and deploy/aws/head-policy.json, because the head node launches the brokers
# The profiles provide the credentials, so this file contains no keys. Clients connect to the nodes' private addresses,
# from inside the VPC.
#
# Give the subnets a gateway endpoint for S3, which is free. Through a NAT gateway, traffic to the bucket costs many
# times as much as everything else (docs/guides/bucket.md).
#
# Ray requires an authentication token, which all operators share, and from which the nodes derive their certificates.
# `ray up` creates it in ~/.ray/auth_token. The cluster keeps the token of its first `ray up`.
cluster_name: raylog
max_workers: 11
# Ray removes a node this long after Raylog has drained it. It keeps any node on which Raylog's processes run.
idle_timeout_minutes: 1
# By default, Ray launches as little as one node per zone every five seconds. This is the value that KubeRay uses.
upscaling_speed: 1000

# Raylog has its own node provider, because Ray's `aws` provider opens SSH to the internet. `vpc` stands for the VPC's
# address ranges. To run `ray up` from outside the VPC, add your address for port 22, such as {CidrIp: 203.0.113.7/32}.
provider:
  type: external
  module: raylog.actors.aws_nodes.AwsNodes
  region: us-east-1
  cache_stopped_nodes: false
  security_group:
    GroupName: raylog
    IpPermissions:
      - {IpProtocol: tcp, FromPort: 22, ToPort: 22, IpRanges: [{CidrIp: vpc}]}
      - {IpProtocol: tcp, FromPort: 9092, ToPort: 9092, IpRanges: [{CidrIp: vpc}, {CidrIp: 10.0.0.0/8}]}
      - {IpProtocol: tcp, FromPort: 9404, ToPort: 9404, IpRanges: [{CidrIp: vpc}, {CidrIp: 10.0.0.0/8}]}

auth:
  ssh_user: ubuntu

# Raylog's processes reserve no CPUs. The autoscaler adds nodes for other Ray workloads, and for Raylog's load between
# raylog.scaling.nodes.min and .max (docs/guides/scaling.md). To scale out manually, raise min_workers and run `ray up`
# again. New nodes get gateways and leaders. Keep the zones the same size, counting the head node in its zone.
head_node_type: head
available_node_types:
  head:
    resources: {}
    labels: {ray.io/availability-zone: us-east-1c}
    node_config: &node
      InstanceType: c6in.xlarge
      ImageId: resolve:ssm:/aws/service/canonical/ubuntu/server/26.04/stable/current/amd64/hvm/ebs-gp3/ami-id
      IamInstanceProfile: {Name: raylog-head}
      SubnetIds: [subnet-0123456789abcdef2]
      MetadataOptions: {HttpTokens: required, HttpPutResponseHopLimit: 1}
      BlockDeviceMappings:
        - DeviceName: /dev/sda1
          Ebs: {VolumeSize: 50, VolumeType: gp3, Encrypted: true}
  broker-a:
    min_workers: 2
    max_workers: 4
    resources: {}
    labels: {ray.io/availability-zone: us-east-1a}
    node_config: &broker
      <<: *node
      IamInstanceProfile: {Name: raylog}
      SubnetIds: [subnet-0123456789abcdef0]
  broker-b:
    min_workers: 2
    max_workers: 4
    resources: {}
    labels: {ray.io/availability-zone: us-east-1b}
    node_config:
      <<: *broker
      SubnetIds: [subnet-0123456789abcdef1]
  broker-c:
    min_workers: 1
    max_workers: 3
    resources: {}
    labels: {ray.io/availability-zone: us-east-1c}
    node_config:
      <<: *broker
      SubnetIds: [subnet-0123456789abcdef2]

file_mounts:
  /home/ubuntu/raylog-upload: .
  /home/ubuntu/.ray/uploaded_token: ~/.ray/auth_token
cluster_synced_files: [/home/ubuntu/raylog, /home/ubuntu/.ray/auth_token]
rsync_exclude:
  - .git
  - .venv
  - .cache
  - raylog-data
  - raylog-data-wal

# The head builds one compiled wheel, and the workers install it. Leave setup_commands empty: workers run them twice.
initialization_commands: []
setup_commands: []
head_setup_commands:
  - sh ~/raylog-upload/deploy/setup_node.sh head cluster,registry,tables
worker_setup_commands:
  - sh ~/raylog/deploy/setup_node.sh worker cluster,registry,tables

# `raylog ray` runs the `ray` command with Raylog's settings. The head node keeps its state in ~/ray-gcs, so it still
# knows its brokers after a restart. --autoscaling-config and --supervise leave a supervisor, which restarts Ray after a
# failure or a reboot, until `ray stop`.
head_start_ray_commands:
  - find ~/raylog-upload -mindepth 1 -delete   # --restart-only uploads the checkout without installing it
  - ray stop
  - raylog ray start --head --port=6379 --object-store-memory=80000000 --autoscaling-config=~/ray_bootstrap_config.yaml
  - raylog start --if-not-running --store s3://my-raylog-bucket/raylog --metrics 0.0.0.0:9404
worker_start_ray_commands:
  - ray stop
  - raylog ray start --supervise --address="$RAY_HEAD_IP:6379" --object-store-memory=80000000
