# Runs Raylog as a long-running Anyscale job (docs/guides/anyscale.md):
#   anyscale job submit -f deploy/anyscale/job.yaml
# Clients connect to port 9094 on the nodes' private addresses, because Anyscale reserves 9092. If the cluster is lost,
# Anyscale starts a new one, which recovers all state from the bucket.
#
# Do not make the checkout a working_dir: it would hide the image's Raylog, which has the compiled modules.
name: raylog
compute_config: raylog
image_uri: registry.example.com/raylog-anyscale:0.7.0
ray_version: 2.61.0
entrypoint: raylog serve --address auto --store s3://my-raylog-bucket/raylog --listen 0.0.0.0:9094 --metrics 0.0.0.0:9404
max_retries: 1000000
