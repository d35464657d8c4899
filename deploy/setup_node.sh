#!/bin/sh
# Installs Raylog into ~/venv on an Ubuntu node. The cluster files for `ray up` call it:
#   sh setup_node.sh head|worker EXTRAS [PACKAGE...]
#
# The head builds one compiled wheel from the checkout that `ray up` has copied to ~/raylog-upload, and publishes both
# in ~/raylog. Ray copies that folder to each new worker, which only installs the wheel.
set -eu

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

prepare() {
    update_packages
    sudo apt-get install -qy --no-install-recommends python3-venv "$@"
    [ -x ~/venv/bin/pip ] || python3 -m venv ~/venv
    # The line goes first, because Ubuntu's ~/.bashrc returns early in a shell without a terminal.
    # shellcheck disable=SC2016
    grep -q RAY_AUTH_MODE ~/.bashrc || sed -i '1i export PATH=$HOME/venv/bin:$PATH RAY_AUTH_MODE=token' ~/.bashrc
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

set_up_head() {
    # A cluster file that uploads to auth_token may just have overwritten the running cluster's token. Keeping that
    # upload would reject the right token later, so on such a head only Ray's next start chooses the token.
    if [ -e ~/.ray/cluster_token ] || [ -e ~/.ray/uploaded_token ]; then
        python3 -I ~/raylog-upload/actors/startup/cluster_token.py
    fi
    # Ray's file synchronisation deletes nothing, so the next upload needs an empty folder.
    rm -rf ~/raylog-build
    mv ~/raylog-upload ~/raylog-build
    mkdir ~/raylog-upload
    prepare python3-dev gcc libc6-dev
    cd ~/raylog-build
    HATCH_BUILD_HOOKS_ENABLE=1 ~/venv/bin/pip wheel --no-deps --wheel-dir .wheel .
    ls .wheel/*.whl >.wheel/current # a worker that is set up again also has earlier wheels
    install_wheel "$@"
    install_boot_unit
    # New workers get the previous build until this one has succeeded.
    rsync --archive --checksum --delay-updates --delete-after ./ ~/raylog
    rm -rf ~/raylog-build
}

set_up_worker() {
    prepare
    cd ~/raylog
    install_wheel "$@"
    install_boot_unit
}

case "${1:-} ${2:-}" in
"head "?*) shift && set_up_head "$@" ;;
"worker "?*) shift && set_up_worker "$@" ;;
*) echo "Usage: sh setup_node.sh head|worker EXTRAS [PACKAGE...]" >&2 && exit 2 ;;
esac
