# Runs Raylog on Kubernetes with KubeRay 1.5.1 or newer, with all data in one S3 bucket (docs/guides/kubernetes.md):
#   kubectl apply -k deploy/kuberay/base
# First replace the placeholders: the image (below), the bucket (config.yaml), the IAM role (account.yaml), and the
# Redis address and zones (raycluster.yaml).
#
# The nodes' subnets need a gateway endpoint for S3. Through a NAT gateway, traffic to the bucket costs many times as
# much as everything else (docs/guides/bucket.md).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: raylog
resources:
  - account.yaml
  - config.yaml
  - raycluster.yaml
  - services.yaml
  - disruption.yaml
  - network.yaml
  - monitor.yaml
images:
  - name: raylog
    newName: registry.example.com/raylog
    newTag: 0.7.0
