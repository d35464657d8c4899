# A variant of ../../cluster.yaml with a file WAL and the relay on FSx for OpenZFS. Run this from the repository root:
#   ray up deploy/aws/cluster-fsx.yaml
#
# `raylog cluster-file` fills in this file from a CloudFormation stack with a file system. To do that by hand instead,
# create the file system (docs/guides/regional-file-system.md), and put its DNS name in the mount commands below.
#
# Ray requires an authentication token, which all operators share, and from which the nodes derive their certificates.
# `ray up` creates it in ~/.ray/auth_token. The cluster keeps the token of its first `ray up`.
cluster_name: raylog
max_workers: 11
idle_timeout_minutes: 1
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
    min_workers: 1
    max_workers: 4
    resources: {}
    labels: {ray.io/availability-zone: us-east-1a}
    node_config: &broker
      <<: *node
      IamInstanceProfile: {Name: raylog}
      SubnetIds: [subnet-0123456789abcdef0]
  broker-b:
    min_workers: 1
    max_workers: 4
    resources: {}
    labels: {ray.io/availability-zone: us-east-1b}
    node_config:
      <<: *broker
      SubnetIds: [subnet-0123456789abcdef1]
  broker-c:
    min_workers: 0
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
  - sudo apt-get install -qy --no-install-recommends nfs-common && sudo mkdir -p /mnt/raylog-wal
worker_setup_commands:
  - sh ~/raylog/deploy/setup_node.sh worker cluster,registry,tables
  - sudo apt-get install -qy --no-install-recommends nfs-common && sudo mkdir -p /mnt/raylog-wal

# Every node mounts FSx, including the head node. Keep the `hard` mount option: an NFS client that gives up after a
# timeout can lose acknowledged writes.
head_start_ray_commands:
  - find ~/raylog-upload -mindepth 1 -delete   # --restart-only uploads the checkout without installing it
  - ray stop
  - >-
    mountpoint -q /mnt/raylog-wal ||
    sudo mount -t nfs4 -o nfsvers=4.1,hard,timeo=600,nconnect=16,rsize=1048576,wsize=1048576
    fs-0123456789abcdef0.fsx.us-east-1.amazonaws.com:/fsx /mnt/raylog-wal
  - sudo chown ubuntu /mnt/raylog-wal
  - raylog ray start --head --port=6379 --object-store-memory=80000000 --autoscaling-config=~/ray_bootstrap_config.yaml
  - >-
    raylog start --if-not-running --store s3://my-raylog-bucket/raylog --metrics 0.0.0.0:9404
    --wal fsx=file:///mnt/raylog-wal --default-wal fsx --relay /mnt/raylog-wal
worker_start_ray_commands:
  - ray stop
  - >-
    mountpoint -q /mnt/raylog-wal ||
    sudo mount -t nfs4 -o nfsvers=4.1,hard,timeo=600,nconnect=16,rsize=1048576,wsize=1048576
    fs-0123456789abcdef0.fsx.us-east-1.amazonaws.com:/fsx /mnt/raylog-wal
  - sudo chown ubuntu /mnt/raylog-wal
  - >-
    raylog ray start --supervise --address="$RAY_HEAD_IP:6379" --object-store-memory=80000000
