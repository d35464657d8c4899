# The configuration file for `raylog start`. docs/configuration.md lists the settings.
apiVersion: v1
kind: ConfigMap
metadata:
  name: raylog-config
data:
  raylog.toml: |
    store = "s3://my-raylog-bucket/raylog"
    listen = "0.0.0.0:9092"
    metrics = "0.0.0.0:9404"
    default_wal = "object"
    [wal]
    object = "object:"
    # [catalog]       # for topics that are kept as tables (docs/guides/tables.md)
    # type = "glue"
