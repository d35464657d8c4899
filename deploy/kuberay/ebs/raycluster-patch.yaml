# Each volume needs its own worker group of exactly one pod, because a Ray worker group cannot claim a separate volume
# for each pod. This patch copies a zone's group (index 0 is `a`), renames the copy and adds the volume.
#
# To add a volume, add a claim to volumes.yaml, repeat this patch with another suffix in place of a1, and raise
# minAvailable by one in disruption-patch.yaml.
- {op: copy, from: /spec/workerGroupSpecs/0, path: /spec/workerGroupSpecs/3}
- {op: replace, path: /spec/workerGroupSpecs/3/groupName, value: ebs-a1}
- {op: replace, path: /spec/workerGroupSpecs/3/replicas, value: 1}
- {op: replace, path: /spec/workerGroupSpecs/3/minReplicas, value: 1}
- {op: replace, path: /spec/workerGroupSpecs/3/maxReplicas, value: 1}
- {op: add, path: /spec/workerGroupSpecs/3/labels/raylog.io~1node, value: ebs-a1}
- {op: add, path: /spec/workerGroupSpecs/3/labels/raylog.io~1ebs, value: wal-a1}
- op: add
  path: /spec/workerGroupSpecs/3/template/spec/volumes
  value:
    - name: wal
      persistentVolumeClaim:
        claimName: raylog-wal-a1
- op: add
  path: /spec/workerGroupSpecs/3/template/spec/containers/0/volumeMounts
  value:
    - {name: wal, mountPath: /mnt/raylog-wal}
- op: replace
  path: /spec/workerGroupSpecs/3/template/spec/containers/0/lifecycle/preStop/exec/command
  value: [bash, -c, '! (: </dev/tcp/127.0.0.1/9404) 2>/dev/null || raylog drain ebs-a1 --timeout 90']
