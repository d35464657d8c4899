# Runs Raylog on Google Compute Engine: one node in each of three zones, with all data in one bucket. The head node also
# serves clients. Run this from the repository root:
#   ray up deploy/gcp/cluster.yaml
#
# Install these packages where you run `ray up`:
#   pip install --constraint constraints.txt '.[cluster,gcp]' google-api-python-client
#
# Before the first `ray up`, create the bucket and two service accounts:
#   raylog       with deploy/gcp/bucket-role.yaml on the bucket
#   raylog-head  with that role, and with deploy/gcp/head-role.yaml on the project so that it can launch brokers
# The accounts provide the credentials, so this file contains no keys. Clients connect to the nodes' private addresses,
# from inside the VPC.
#
# Turn off the bucket's soft deletion, which Google enables by default and charges for. Nodes without an external
# address need Private Google Access on their subnet. See docs/guides/bucket.md.
#
# Google's `default` network admits SSH from the internet. docs/guides/cloud-vms.md explains how to restrict it.
#
# Ray requires an authentication token, which all operators share, and from which the nodes derive their certificates.
# `ray up` creates it in ~/.ray/auth_token. The cluster keeps the token of its first `ray up`.
cluster_name: raylog
max_workers: 11
idle_timeout_minutes: 1
upscaling_speed: 1000

# Raylog has its own node provider, because Ray's `gcp` provider supports only one zone.
provider:
  type: external
  module: raylog.actors.google_nodes.GoogleNodes
  project_id: my-project
  region: us-east1
  availability_zone: us-east1-b,us-east1-c,us-east1-d

auth:
  ssh_user: ubuntu

head_node_type: head
available_node_types:
  head:
    resources: {CPU: 4}
    labels: {ray.io/availability-zone: us-east1-d}
    node_config: &node
      zone: us-east1-d
      machineType: n2-standard-4
      disks:
        - boot: true
          autoDelete: true
          initializeParams:
            diskSizeGb: 50
            diskType: pd-balanced
            sourceImage: projects/ubuntu-os-cloud/global/images/family/ubuntu-2604-lts-amd64
      networkInterfaces:
        - subnetwork: regions/us-east1/subnetworks/default
          accessConfigs: [{name: External NAT, type: ONE_TO_ONE_NAT}]
      serviceAccounts:
        - email: raylog-head@my-project.iam.gserviceaccount.com
          scopes: [https://www.googleapis.com/auth/cloud-platform]
  broker-b:
    min_workers: 1
    max_workers: 4
    resources: {CPU: 4}
    labels: {ray.io/availability-zone: us-east1-b}
    node_config: &broker
      <<: *node
      zone: us-east1-b
      serviceAccounts:
        - email: raylog@my-project.iam.gserviceaccount.com
          scopes: [https://www.googleapis.com/auth/devstorage.read_write]
  broker-c:
    min_workers: 1
    max_workers: 4
    resources: {CPU: 4}
    labels: {ray.io/availability-zone: us-east1-c}
    node_config:
      <<: *broker
      zone: us-east1-c
  broker-d:
    min_workers: 0
    max_workers: 3
    resources: {CPU: 4}
    labels: {ray.io/availability-zone: us-east1-d}
    node_config:
      <<: *broker
      zone: us-east1-d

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
  - sh ~/raylog-upload/deploy/setup_node.sh head cluster,gcp,registry,tables google-api-python-client
worker_setup_commands:
  - sh ~/raylog/deploy/setup_node.sh worker cluster,gcp,registry,tables

head_start_ray_commands:
  - find ~/raylog-upload -mindepth 1 -delete   # --restart-only uploads the checkout without installing it
  - ray stop
  - raylog ray start --head --port=6379 --object-store-memory=80000000 --autoscaling-config=~/ray_bootstrap_config.yaml
  - raylog start --if-not-running --store gs://my-raylog-bucket/raylog --metrics 0.0.0.0:9404
worker_start_ray_commands:
  - ray stop
  - raylog ray start --supervise --address="$RAY_HEAD_IP:6379" --object-store-memory=80000000
