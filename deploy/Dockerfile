# Raylog's image for Docker, Kubernetes and similar platforms. Run this from the repository root:
#   docker build -f deploy/Dockerfile -t registry.example.com/raylog:0.7.0 .
#
# The base image is python:slim, because Raylog needs only Ray's wheel. rayproject/ray is several times larger and has
# its own package versions. constraints.txt pins every package to the tested version.
FROM python:3.14-slim AS build

# The C compiler builds the compiled modules. Its version is not pinned, because the archive drops old versions.
# hadolint ignore=DL3008
RUN apt-get update \
    && apt-get install --yes --no-install-recommends gcc libc6-dev \
    && rm -rf /var/lib/apt/lists/*

WORKDIR /source
COPY pyproject.toml README.md LICENSE constraints.txt hatch_build.py compile_modules.py ./
COPY raylog raylog
COPY actors actors
COPY gateway gateway
COPY controller controller
RUN python -m venv /opt/raylog \
    && RAYLOG_COMPILED=required \
    /opt/raylog/bin/python -m pip install --no-cache-dir --constraint constraints.txt '.[azure,cluster,gcp,registry,tables]' \
    && /opt/raylog/bin/python -m pip uninstall --yes pip

FROM python:3.14-slim

# KubeRay's health probes use wget. Its version is not pinned, because Debian's archive drops old versions.
# hadolint ignore=DL3008
RUN apt-get update \
    && apt-get install --yes --no-install-recommends wget \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 1000 --create-home raylog \
    && install --directory --owner=raylog /data

COPY --from=build /opt/raylog /opt/raylog

# Settings for `ray start` in this image. actors/settings.py explains each one.
ENV PATH=/opt/raylog/bin:$PATH \
    PYTHONUNBUFFERED=1 \
    RAY_preload_python_modules=raylog.actors.warm,raylog.storage.stores.s3.s3_store \
    RAY_worker_niceness=0 \
    RAY_idle_worker_killing_time_threshold_ms=60000 \
    RAY_task_events_report_interval_ms=0 \
    RAY_enable_metrics_collection=0 \
    RAY_USAGE_STATS_ENABLED=0 \
    RAY_DEFAULT_PYTHON_VERSION_MATCH_LEVEL=minor \
    RAY_health_check_period_ms=3000 \
    RAY_health_check_timeout_ms=10000 \
    RAY_health_check_failure_threshold=14 \
    RAY_gcs_rpc_server_reconnect_timeout_s=604800 \
    RAY_subscriber_timeout_ms=604800000 \
    RAY_agent_register_timeout_ms=120000 \
    RAY_DEDUP_LOGS=0 \
    RAY_event_stats=0 \
    RAY_event_log_reporter_enabled=0 \
    REPORTER_UPDATE_INTERVAL_MS=60000 \
    RAY_memory_monitor_refresh_ms=0 \
    RAY_maximum_gcs_dead_worker_cached_count=1000 \
    RAY_maximum_gcs_destroyed_actor_cached_count=1000 \
    RAY_ROTATION_MAX_BYTES=16777216 \
    RAY_ROTATION_BACKUP_COUNT=2 \
    MALLOC_MMAP_THRESHOLD_=268435456 \
    MALLOC_TRIM_THRESHOLD_=536870912 \
    MALLOC_ARENA_MAX=2 \
    MIMALLOC_PURGE_DELAY=1000 \
    MIMALLOC_ALLOW_THP=0

USER 1000
WORKDIR /home/raylog
VOLUME /data
# The Kafka listener and the metrics endpoint.
EXPOSE 9092 9404

HEALTHCHECK --interval=15s --timeout=10s --start-period=60s \
    CMD ["python", "-c", "import socket; socket.create_connection(('127.0.0.1', 9092), 5).close()"]

CMD ["raylog", "serve", "--store", "/data/bucket", "--listen", "0.0.0.0:9092", "--metrics", "0.0.0.0:9404"]
