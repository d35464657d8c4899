#!/bin/sh
# Installs Raylog into ~/venv on an Ubuntu node. The cluster files for `ray up` call it:
#   sh setup_node.sh head|worker EXTRAS [PACKAGE...]
#
# The head builds one compiled wheel from the checkout that `ray up` has copied to ~/raylog-upload, and publishes both
# in ~/raylog. Ray copies that folder to each new worker, which only installs the wheel.
set -eu

PYTHON=3.14

# A new machine runs its own updates, which hold apt's locks. The setting makes every later installation wait for them,
# also in the cluster file's commands. It does not cover the lock of the package lists, so the update is retried.
update_packages() {
    echo 'DPkg::Lock::Timeout "600";' | sudo tee /etc/apt/apt.conf.d/90raylog >/dev/null
    for _ in $(seq 60); do
        sudo apt-get update -q && return
        sleep 5
    done
    echo "Cannot update the package lists after 60 attempts: correct apt's error above, and run ray up again." >&2
    exit 1
}

# Prints the release number of the package in a folder, or nothing if it has none.
release_in() {
    [ ! -e "$1/raylog/version.py" ] || sed -n 's/^RELEASE.*"\(.*\)"$/\1/p' "$1/raylog/version.py"
}

# Succeeds if this release of Raylog is installed, on the right Python.
has_release() {
    [ "$(release_in ~/venv/lib/python$PYTHON/site-packages)" = "$(release_in .)" ]
}

# uv takes the system's Python if it has the right version, as on Ubuntu 26.04, and otherwise downloads one. The earlier
# environment stays if that fails.
create_environment() {
    tools=$(mktemp -d)
    python3 -m venv "$tools"
    "$tools/bin/pip" install --constraint constraints.txt uv
    "$tools/bin/uv" run --no-project --python $PYTHON python -m venv --clear ~/venv
    rm -rf "$tools"
}

# The line goes first, because Ubuntu's ~/.bashrc returns early in a shell without a terminal.
export_in_shells() {
    grep -qF "export $1" ~/.bashrc || sed -i "1i export $1" ~/.bashrc
}

# shellcheck disable=SC2016
prepare() {
    update_packages
    sudo apt-get install -qy --no-install-recommends python3-venv "$@"
    { [ -x ~/venv/bin/python$PYTHON ] && [ -x ~/venv/bin/pip ]; } || create_environment
    export_in_shells 'PATH=$HOME/venv/bin:$PATH RAY_AUTH_MODE=token'
    # Ubuntu 26.04 keeps /tmp in memory. This moves Ray's logs, Raylog's run directory and spilled files to the disk.
    export_in_shells 'TMPDIR=${TMPDIR:-/var/tmp}'
}

install_wheel() {
    wheel=$(cat .wheel/current) extras=$1
    shift
    # pip would keep an installed build of the same version, even an interpreted one.
    ~/venv/bin/pip install --force-reinstall --no-deps "$wheel"
    ~/venv/bin/pip install --constraint constraints.txt "${wheel}[$extras]" "$@"
}

# After a reboot, this unit mounts the node's file systems and starts Ray, if Ray ran under a supervisor before.
install_boot_unit() {
    unit=~/.raylog-ray/raylog-ray-boot.service
    install -d -m 700 ~/.raylog-ray
    cat >"$unit" <<END
[Unit]
Description=Ray for Raylog, after a reboot
Wants=network-online.target
After=network-online.target remote-fs.target

[Service]
User=$(id -un)
ExecStart=$HOME/venv/bin/python -P -m raylog.actors.startup.ray_supervisor
Restart=on-abnormal
RestartSec=2
OOMPolicy=continue
LimitNOFILE=65536
TasksMax=infinity

[Install]
WantedBy=multi-user.target
END
    { sudo install -m 644 "$unit" /etc/systemd/system/ && sudo systemctl enable raylog-ray-boot; } ||
        echo "Warning: cannot enable the systemd unit raylog-ray-boot, so Ray will not start after a reboot." >&2
}

# Processes of two releases never share a cluster, and a running one still imports modules from ~/venv.
require_stopped_head() {
    pgrep -f "^$HOME/venv/.*/gcs_server" >/dev/null || return 0
    echo "Cannot install Raylog $(release_in .) while this cluster runs another release: to upgrade, run" \
        "\"ray exec CLUSTER_FILE 'raylog stop; ray stop'\" and then ray up again." >&2
    rm -rf ~/raylog-build
    exit 1
}

# Succeeds if the head's last complete installation, which the workers have too, was of another release.
is_upgrade() {
    [ -d ~/raylog ] && [ "$(release_in ~/raylog)" != "$(release_in .)" ]
}

set_up_head() {
    python3 -I ~/raylog-upload/actors/startup/cluster_token.py
    # Ray's file synchronisation deletes nothing, so the next upload needs an empty folder.
    rm -rf ~/raylog-build
    mv ~/raylog-upload ~/raylog-build
    mkdir ~/raylog-upload
    cd ~/raylog-build
    if is_upgrade || ! has_release; then
        require_stopped_head
    fi
    prepare python3-dev gcc libc6-dev
    ~/venv/bin/pip wheel --no-deps --wheel-dir .wheel .
    ls .wheel/*.whl >.wheel/current # a worker that is set up again also has earlier wheels
    install_wheel "$@"
    install_boot_unit
    if is_upgrade; then
        rm -rf ~/ray-gcs # the previous release's actors and settings, but no records
        # The workers would keep trying to join the new head, whose autoscaler terminates a machine when that fails.
        ~/venv/bin/python -P -m raylog.actors.startup.ray_down ~/ray_bootstrap_config.yaml
    fi
    # New workers get the previous build until this one has succeeded.
    rsync --archive --checksum --delay-updates --delete-after ./ ~/raylog
    rm -rf ~/raylog-build
}

set_up_worker() {
    cd ~/raylog
    # A replaced head finds workers that still run. Unless their release changes, they serve during the installation.
    if [ -x ~/venv/bin/ray ] && ! has_release; then
        ~/venv/bin/ray stop || echo "Warning: the earlier installation cannot run ray stop." >&2
    fi
    prepare
    install_wheel "$@"
    install_boot_unit
}

case "${1:-} ${2:-}" in
"head "?*) shift && set_up_head "$@" ;;
"worker "?*) shift && set_up_worker "$@" ;;
*) echo "Usage: sh setup_node.sh head|worker EXTRAS [PACKAGE...]" >&2 && exit 2 ;;
esac
