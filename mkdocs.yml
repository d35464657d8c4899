# The manual as a searchable site: `make docs`. A broken link, or a page that is missing from nav, fails the build.
site_name: Raylog
site_dir: build/site
strict: true
use_directory_urls: false
hooks: [docs/site_hooks.py]
exclude_docs: |
  *.py
  __pycache__/
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false
  features: [navigation.tabs, content.code.copy, search.highlight]

markdown_extensions:
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}   # the same anchors as on GitHub
  - pymdownx.tasklist
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format

nav:
  - Home:
      - README.md
      - About Raylog: project/README.md
      - project/CHANGELOG.md
      - project/SECURITY.md
  - Getting started:
      - getting-started/installation.md
      - getting-started/tutorial.md
  - Concepts:
      - concepts/overview.md
      - concepts/wal-classes.md
      - concepts/guarantees.md
      - concepts/redirects.md
      - concepts/differences-from-kafka.md
      - concepts/glossary.md
  - Guides:
      - guides/bucket.md
      - guides/single-machine.md
      - guides/cloud-vms.md
      - guides/kubernetes.md
      - guides/anyscale.md
      - guides/own-ray-cluster.md
      - guides/security.md
      - guides/audit-log.md
      - guides/schema-registry.md
      - guides/compression.md
      - guides/listeners.md
      - guides/load-balancer.md
      - guides/proxy-protocol.md
      - guides/readiness.md
      - guides/zones.md
      - guides/regional-file-system.md
      - guides/production-checklist.md
      - guides/testing.md
      - guides/monitoring.md
      - guides/console.md
      - guides/tuning.md
      - guides/scaling.md
      - guides/drain.md
      - guides/upgrade.md
      - guides/consumer-groups.md
      - guides/dead-letters.md
      - guides/free-space.md
      - guides/long-retention.md
      - guides/branches.md
      - guides/restore-topic.md
      - guides/backup.md
      - guides/disaster-recovery.md
      - guides/wal-recovery.md
      - guides/failures.md
      - guides/migration.md
      - data.md
      - guides/ray-serve.md
      - guides/tables.md
      - guides/upserts.md
      - guides/lab.md
      - guides/lab-run.md
      - guides/traces.md
      - guides/scaling-policies.md
      - elasticity.md
      - guides/troubleshooting.md
  - Reference:
      - commands.md
      - configuration.md
      - limits.md
      - metrics.md
      - compatibility.md
      - clients.md
      - table-columns.md
      - performance.md
      - cost.md
      - scale.md
  - Internals:
      - internals/README.md
      - project/ARCHITECTURE.md
      - internals/writes.md
      - internals/wals.md
      - internals/reads.md
      - internals/coordinators.md
      - internals/routing.md
      - internals/zones.md
      - internals/deletion.md
      - internals/processes.md
      - internals/scaling.md
      - internals/copies.md
      - internals/tables.md
      - internals/security.md
      - internals/tools.md
      - format.md
      - project/NOT_DOING.md
      - project/CONTRIBUTING.md
      - project/bench/README.md
      - project/bench/results.md
      - project/bench/cost-model.md
      - project/bench/lab-accuracy.md
