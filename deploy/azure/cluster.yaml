# Runs Raylog on Azure VMs: one node in each of three zones, with all data in one Blob Storage container. The head node
# also serves clients. Run this from the repository root:
#   ray up deploy/azure/cluster.yaml
#
# Before the first `ray up`, run `az login`, and create the container and a managed identity named `raylog`. Give the
# identity the role in deploy/azure/bucket-role.json on the container. The identity provides the credentials, so this
# file contains no keys. Clients connect to the nodes' private addresses, from inside the virtual network.
#
# Install these packages where you run `ray up`. Keep the constraints, because new releases of the Azure SDK can break
# Ray's provider:
#   pip install --constraint constraints.txt '.[cluster,azure]' azure-mgmt-compute azure-mgmt-network azure-mgmt-resource msrestazure
#
# Ray creates the resource group and gives the identity the Contributor role on it, so that the head node can launch
# brokers. Keep the storage account in a different group for that reason. Ray deletes a node's disks with the node, so
# they cannot hold a file WAL. For a file WAL, use deploy/kuberay/aks-disk.
#
# If the subnet has a NAT gateway, also give it a service endpoint for storage. Otherwise, traffic to the container is
# billed per GiB (docs/guides/bucket.md).
#
# Ray opens SSH to the internet. docs/guides/cloud-vms.md explains how to restrict it.
#
# Ray requires an authentication token, which all operators share, and from which the nodes derive their certificates.
# `ray up` creates it in ~/.ray/auth_token. The cluster keeps the token of its first `ray up`.
cluster_name: raylog
max_workers: 11
idle_timeout_minutes: 1
upscaling_speed: 1000

provider:
  type: azure
  location: eastus
  resource_group: raylog-nodes
  subscription_id: 00000000-0000-0000-0000-000000000000
  msi_name: raylog
  msi_resource_group: raylog
  cache_stopped_nodes: false

auth:
  ssh_user: ubuntu

head_node_type: head
available_node_types:
  head:
    resources: {CPU: 4}
    labels: {ray.io/availability-zone: eastus-3}
    node_config:
      azure_arm_parameters: &node
        availability_zone: "3"
        vmSize: Standard_D4s_v5
        imagePublisher: canonical
        imageOffer: ubuntu-26_04-lts
        imageSku: server
        imageVersion: latest
        osDiskSize: 50
        enableAcceleratedNetworking: true
  broker-1:
    min_workers: 1
    max_workers: 4
    resources: {CPU: 4}
    labels: {ray.io/availability-zone: eastus-1}
    node_config:
      azure_arm_parameters:
        <<: *node
        availability_zone: "1"
  broker-2:
    min_workers: 1
    max_workers: 4
    resources: {CPU: 4}
    labels: {ray.io/availability-zone: eastus-2}
    node_config:
      azure_arm_parameters:
        <<: *node
        availability_zone: "2"
  broker-3:
    min_workers: 0
    max_workers: 3
    resources: {CPU: 4}
    labels: {ray.io/availability-zone: eastus-3}
    node_config:
      azure_arm_parameters:
        <<: *node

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
setup_commands: []
head_setup_commands:
  - >-
    sh ~/raylog-upload/deploy/setup_node.sh head cluster,azure,registry,tables
    azure-mgmt-compute azure-mgmt-network azure-mgmt-resource msrestazure
worker_setup_commands:
  - sh ~/raylog/deploy/setup_node.sh worker cluster,azure,registry,tables

head_start_ray_commands:
  - find ~/raylog-upload -mindepth 1 -delete   # --restart-only uploads the checkout without installing it
  - ray stop
  - raylog ray start --head --port=6379 --object-store-memory=80000000 --autoscaling-config=~/ray_bootstrap_config.yaml
  - raylog start --if-not-running --store 'az://my-container/raylog?account=myaccount' --metrics 0.0.0.0:9404
worker_start_ray_commands:
  - ray stop
  - raylog ray start --supervise --address="$RAY_HEAD_IP:6379" --object-store-memory=80000000
