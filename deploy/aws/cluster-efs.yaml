# A variant of ../../cluster.yaml that adds a file WAL on EFS (NFS), for topics with raylog.wal=efs. Run this from the
# repository root:
#   ray up deploy/aws/cluster-efs.yaml
#
# First create the file system, and put its id in the setup command below. Each zone needs a mount target that
# allows NFS (port 2049) from the security group `raylog`. Every node mounts the file system, so a leader process can
# reach its WAL from any node in any zone.
#
# Give EFS Provisioned throughput. Elastic throughput charges for every byte, and costs many times as much under a
# steady load (docs/guides/regional-file-system.md).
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
  # TLS needs AWS's mount helper. The entry in /etc/fstab starts that helper again after a reboot.
  - &install_helper >-
    command -v mount.efs || sudo sh -c 'curl -fsSL -o /root/efs-utils-installer.sh
    https://amazon-efs-utils.aws.com/efs-utils-installer.sh && sh /root/efs-utils-installer.sh --install'
  - &describe_mount >-
    sudo mkdir -p /mnt/raylog-wal && sudo sed -i -e '\| /mnt/raylog-wal |d' /etc/fstab &&
    echo 'fs-0123456789abcdef0:/ /mnt/raylog-wal efs tls,hard,noresvport,_netdev,nofail 0 0' | sudo tee -a /etc/fstab
worker_setup_commands:
  - sh ~/raylog/deploy/setup_node.sh worker cluster,registry,tables
  - *install_helper
  - *describe_mount

# Every node mounts EFS, including the head node. Keep the `hard` mount option: an NFS client that gives up after a
# timeout can lose acknowledged writes.
head_start_ray_commands:
  - find ~/raylog-upload -mindepth 1 -delete   # --restart-only uploads the checkout without installing it
  - ray stop
  - mountpoint -q /mnt/raylog-wal || sudo mount /mnt/raylog-wal
  - sudo chown ubuntu /mnt/raylog-wal
  - raylog ray start --head --port=6379 --object-store-memory=80000000 --autoscaling-config=~/ray_bootstrap_config.yaml
  - >-
    raylog start --if-not-running --store s3://my-raylog-bucket/raylog --metrics 0.0.0.0:9404
    --wal efs=file:///mnt/raylog-wal
worker_start_ray_commands:
  - ray stop
  - mountpoint -q /mnt/raylog-wal || sudo mount /mnt/raylog-wal
  - sudo chown ubuntu /mnt/raylog-wal
  - >-
    raylog ray start --supervise --address="$RAY_HEAD_IP:6379" --object-store-memory=80000000
