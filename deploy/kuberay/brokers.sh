#!/bin/sh
# Replaces or removes brokers of a RayCluster one at a time, without downtime. Each is drained first.
#   sh deploy/kuberay/brokers.sh replace            replace all brokers, using the current pod template
#   sh deploy/kuberay/brokers.sh replace POD...     replace the given brokers
#   sh deploy/kuberay/brokers.sh remove POD...      remove the given brokers permanently
# The variables NAMESPACE and RAYCLUSTER (with Helm, the release's name) both default to `raylog`.
#
# The script lists each pod in the RayCluster's workersToDelete. If a pod is deleted directly while its group is at its
# minimum size, KubeRay and Ray's autoscaler each start a replacement.
set -eu

cluster=${RAYCLUSTER:-raylog}
order=${1:-}
case $order in
  replace | remove) shift ;;
  *) echo "usage: brokers.sh replace [POD...] | remove POD..." >&2 && exit 2 ;;
esac

of_raylog() { kubectl --namespace "${NAMESPACE:-raylog}" "$@"; }

if [ "$order" = replace ] && [ $# -eq 0 ]; then
  # shellcheck disable=SC2046  # split the output into one argument per pod
  set -- $(of_raylog get pods --selector "ray.io/cluster=$cluster,ray.io/node-type=worker" --output 'jsonpath={.items[*].metadata.name}')
fi
for pod in "$@"; do
  group=$(of_raylog get pod "$pod" --output 'jsonpath={.metadata.labels.ray\.io/group}')
  at=0
  for name in $(of_raylog get raycluster "$cluster" --output 'jsonpath={.spec.workerGroupSpecs[*].groupName}'); do
    [ "$name" != "$group" ] || break
    at=$((at + 1))
  done
  path=/spec/workerGroupSpecs/$at
  # Deploying resets the group's replicas without removing pods, so count the pods instead.
  in_group="ray.io/cluster=$cluster,ray.io/group=$group"
  replicas=$(($(of_raylog get pods --selector "$in_group" --output name | wc -l)))
  if [ "$order" = remove ]; then
    replicas=$((replicas - 1))
    least=$(of_raylog get raycluster "$cluster" --output "jsonpath={.spec.workerGroupSpecs[$at].minReplicas}")
    [ "$replicas" -ge "$least" ] ||
      { echo "The group $group is at its minimum size: lower the minimum before you remove $pod." >&2 && exit 1; }
  fi
  of_raylog patch raycluster "$cluster" --type json --patch "[
    {\"op\": \"test\", \"path\": \"$path/groupName\", \"value\": \"$group\"},
    {\"op\": \"add\", \"path\": \"$path/replicas\", \"value\": $replicas},
    {\"op\": \"add\", \"path\": \"$path/scaleStrategy\", \"value\": {\"workersToDelete\": [\"$pod\"]}}
  ]"
  of_raylog wait --for=delete "pod/$pod" --timeout=5m
  of_raylog wait --for=condition=Ready pod --selector "$in_group" --timeout=15m
done
