# The guest's first process, which guest.py starts. Usage: boot.sh JOB CHECKOUT TOOLS COMMAND...
set -eu
[ $$ = 1 ] || { echo "This script only runs in the guest: use make test-nfs." >&2; exit 2; }
job=$1 checkout=$2 tools=$3
shift 3
export PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/run TMPDIR=/run LANG=C.UTF-8 PYTHONUNBUFFERED=1 RAYLOG_NFS_TOOLS=$tools

mount -t proc proc /proc
mount -t sysfs sysfs /sys
for folder in /run /var/lib /dev/shm; do mount --mkdir -t tmpfs tmpfs $folder; done
for folder in "$job" "$checkout"; do mount --mkdir -t hostfs -o "$folder" none "$folder"; done
(exec -a modprobe "$tools/bin/kmod" --dirname "$tools" --all nfsd nfsv3 nfsv4 veth sch_netem)
ip link set lo up

cd "$checkout"
status=0
"$@" >"$job/output" 2>&1 || status=$?
echo $status >"$job/status"
echo o >/proc/sysrq-trigger
sleep infinity # the kernel would panic if this process exited before the power is off
