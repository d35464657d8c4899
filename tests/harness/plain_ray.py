"""Keeps a head from a plain ``ray start`` or ``ray.init()`` from contacting other machines."""

from pathlib import Path

from raylog.lab.ports import free_port


def quiet_head_environment(home: Path) -> dict[str, str]:
    """Prepare the folder ``home``, and return the environment variables for the process that starts the head."""
    # Without this file, Ray asks the clouds' metadata services where it runs.
    (home / "ray_bootstrap_config.yaml").write_text("provider: {type: local}\n")
    return {
        "HOME": str(home),
        "RAY_USAGE_STATS_ENABLED": "0",
        # After ``ray start``, Ray reports even that usage statistics are disabled.
        "RAY_USAGE_STATS_REPORT_URL": f"http://127.0.0.1:{free_port()}",
    }
