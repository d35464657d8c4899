# Prometheus alerting rules for Raylog. docs/guides/monitoring.md explains how to load them.
# The labels job and namespace identify a cluster. Scrape its nodes at least every 30 seconds.
groups:
  - name: raylog
    interval: 15s
    rules:
      # One alert covers all APIs and nodes, because a client's retries may alternate between them.
      - alert: RaylogRequestsFailing
        expr: sum by (job, namespace) (increase(raylog_gateway_outage_seconds_total[90s])) > 0
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: Producers or consumers have been failing for minutes
          description: >-
            Their requests fail or hang, on at least one partition or group. raylog_gateway_outage_seconds_total shows
            the APIs and nodes. Run 'raylog doctor --probe', and check the bucket, the WAL volumes and the network.

      # The next three rules cover the clients whose requests no gateway sees.
      - alert: RaylogGatewayStalled
        expr: raylog_node_time_seconds - raylog_gateway_heartbeat_time_seconds > 60
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "A gateway on {{ $labels.instance }} hangs or cannot start"
          description: >-
            The controller restarts a hung gateway within seconds, so the restart has failed or has not helped. Check
            the gateway's log, 'ray status', and whether the controller is running.

      - alert: RaylogNodeUnreachable
        expr: up == 0 and on (job, namespace, instance) last_over_time(raylog_node_info[1d])
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "The node {{ $labels.instance }} does not respond to Prometheus"
          description: >-
            Clients may not reach it either, and its failures are not reported. Run 'raylog status'. If you have drained
            or removed the node, remove it from Prometheus's targets.

      - alert: RaylogConnectionsRefused
        expr: increase(raylog_gateway_refused_connections_total{reason="limit"}[90s]) > 0
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "A gateway on {{ $labels.instance }} has too many connections, and refuses new ones"
          description: Look for a client that leaks connections, add gateways, or raise gateway.connections_max.

      # In this rule and the next, last_over_time keeps the alert firing while the controller restarts or moves.
      - alert: RaylogOfflinePartitions
        expr: last_over_time(max by (job, namespace) (raylog_controller_unadopted_partitions)[1m:15s]) > 0
        for: 90s
        labels:
          severity: critical
        annotations:
          summary: "Partitions without a running leader: {{ $value }}"
          description: Clients cannot write to these partitions or read their newest records. Run 'raylog doctor'.

      - alert: RaylogLeaderProcessesDown
        expr: >-
          last_over_time(max by (job, namespace) (raylog_controller_leaders - raylog_controller_leaders_up)[1m:15s]) > 0
        for: 90s
        labels:
          severity: warning
        annotations:
          summary: "Leader processes that send no heartbeats: {{ $value }}"
          description: Run 'raylog status --address auto' on a node to see whether they are waiting for a volume.

      # A hung controller's gauges are still served, so the rule tests their age, by the clock of the same node. They
      # are updated five times per controller.leader_silence_s_max. A cluster that has vanished is remembered for a day.
      - alert: RaylogControllerMissing
        expr: >-
          (group by (job, namespace) (last_over_time(raylog_node_info[1d])) or absent_over_time(raylog_node_info[1d]))
          unless on (job, namespace) (raylog_node_time_seconds - raylog_controller_health_check_time_seconds < 60)
        for: 90s
        labels:
          severity: critical
        annotations:
          summary: The controller is down, hangs or is not being scraped
          description: >-
            Without it, topics cannot be changed, and failed roles are neither replaced nor reported. The head's gateway
            restarts a hung controller within seconds, so the restart has failed or has not helped. Check Prometheus's
            targets, 'ray status', the head's disk and the controller's log. If RaylogHeadLost fires too, start there.

      # Each node probes Ray's head. One node that is cut off does not fire the alert, unless the cluster has only two.
      - alert: RaylogHeadLost
        expr: avg by (job, namespace) (raylog_node_gcs_up) <= 0.5
        for: 90s
        labels:
          severity: critical
        annotations:
          summary: Ray's head is lost, hangs or is cut off
          description: >-
            Without it, no process is restarted and no node can join. Run 'raylog doctor' to see whether a standby
            controller has taken over. Leave the other nodes running, and wait for the head to return, or follow
            'Replace a lost head' in docs/guides/cloud-vms.md or kubernetes.md.

      # A takeover during a restart of the head is shorter.
      - alert: RaylogStandbyControllerActive
        expr: max by (job, namespace) (raylog_controller_standby_active) > 0
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: The standby controller serves the cluster
          description: >-
            Garbage collection, tables and scaling wait until it hands back. If RaylogHeadLost fires too, start there.
            Otherwise check that every node reaches the head and that the head reaches the bucket, and read the
            controller's log on the head.

      - alert: RaylogStandbyControllerUnready
        expr: last_over_time(max by (job, namespace) (raylog_controller_standby_unready)[1m:15s]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: No standby controller is ready
          description: >-
            Partitions would go offline if the head's zone were lost. Run 'raylog doctor', and read the controller's log
            on the head.

      - alert: RaylogSickBrokers
        expr: last_over_time(max by (job, namespace) (raylog_controller_sick_brokers)[1m:15s]) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Brokers whose clients have been sent elsewhere: {{ $value }}"
          description: >-
            A gateway hangs or cannot start, and restarts have not helped. Its clients use other brokers, possibly in
            other zones. The controller's log names the nodes. Check their gateways' logs, and 'ray status'.

      # A leader process is counted across nodes, because its replacement may start on another one.
      - alert: RaylogRoleRestarting
        expr: >-
          (sum by (job, namespace, process) (increase(raylog_role_restarts_total{role="leader"}[20m]))
          or increase(raylog_role_restarts_total{role!="leader"}[20m])) >= 3
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The process {{ $labels.process }} keeps restarting"
          description: >-
            It crashes, hangs or cannot start. raylog_role_restarts_total shows the nodes. Read
            logs/{{ $labels.process }}.log in their run directory, and the controller's log for hangs.

      - alert: RaylogRunDirectoryFull
        expr: >-
          raylog_node_run_dir_free_bytes < 0.05 * raylog_node_run_dir_size_bytes
          or raylog_node_run_dir_free_inodes < 1000
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The disk for logs and metrics on {{ $labels.instance }} is almost full"
          description: >-
            Free some space or inodes. On a full disk, logs and new metrics are lost, and Ray may be unable to start
            processes. The head's disk may also hold Ray's state, on which every restart depends.

      # Records spill once a leader's memory for unflushed records is full, long before a WAL of the default size is.
      - alert: RaylogWalFilling
        expr: raylog_leader_spilled_bytes > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The WAL of leader {{ $labels.leader }} on {{ $labels.instance }} is filling up"
          description: >-
            The bucket is unavailable or too slow, and producers will block once raylog_leader_unflushed_bytes reaches
            the WAL class's capacity. Run 'raylog doctor', and check the node's access to the bucket.

      # The thresholds are the same as in 'raylog doctor'. One alert covers a volume that all nodes share.
      - alert: RaylogWalVolumeFull
        expr: >-
          min by (job, namespace, wal) (raylog_node_wal_free_bytes < 0.1 * raylog_node_wal_size_bytes) < 8 * 2^30
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A volume of WAL class {{ $labels.wal }} has only {{ $value | humanize1024 }}B free"
          description: Run 'raylog doctor' to find the nodes. Enlarge the volume, or remove unrelated files from it.

      # A file server's failover takes about a minute.
      - alert: RaylogWalStalled
        expr: >-
          max by (job, namespace) (raylog_leader_wal_stalled_seconds or raylog_leader_wal_bucket_silent_seconds) > 120
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A WAL's volume or bucket has been stalled for {{ $value | humanizeDuration }}"
          description: >-
            Producers may be slow, and leaders may be unable to restart. raylog_leader_wal_stalled_seconds and
            raylog_leader_wal_bucket_silent_seconds show the nodes. Check the file server and its free space, the
            mounts, or the buckets of a zones WAL.

      - alert: RaylogUnexpectedException
        expr: time() - raylog_unexpected_exception_time_seconds < 900
        labels:
          severity: warning
        annotations:
          summary: "Unexpected {{ $labels.exception }} in a {{ $labels.role }} process on {{ $labels.instance }}"
          description: "The traceback is in {{ $labels.log }} on that node. Report it as a bug in Raylog."

      # The threshold for the mean event loop lag is the same as in 'raylog doctor'.
      - alert: RaylogLeaderOverloaded
        expr: >-
          rate(raylog_leader_event_loop_lag_seconds_sum[2m])
          / rate(raylog_leader_event_loop_lag_seconds_count[2m]) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Leader {{ $labels.leader }} on {{ $labels.instance }} is overloaded"
          description: >-
            Its event loop lags by {{ $value | humanizeDuration }}. Run 'raylog balance' to see its load, and add
            leader processes or nodes.

      - alert: RaylogGatewaysOverloaded
        expr: rate(raylog_gateway_loop_lag_seconds_sum[2m]) / rate(raylog_gateway_loop_lag_seconds_count[2m]) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The gateways on {{ $labels.instance }} are overloaded"
          description: "Their event loops lag by {{ $value | humanizeDuration }}. Add gateways or nodes."

      # A working relay sends a few per cent over sockets, and a file server's failover takes about a minute. Less than
      # 100 kB/s costs under $5 a month.
      - alert: RaylogRelayFallback
        expr: >-
          sum by (job, namespace) (
          sum by (job, namespace, instance) (rate(raylog_gateway_relay_bytes_total{way="socket"}[2m]))
          > 0.1 * sum by (job, namespace, instance) (rate(raylog_gateway_relay_bytes_total[2m]))
          ) > 100000
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize1024 }}B/s cross zones over sockets instead of the relay"
          description: >-
            This traffic is billed. Run 'raylog doctor --probe' to find the cause, such as a missing mount or a slow
            file server.

      - alert: RaylogGroupLagging
        expr: max by (job, namespace, group, topic) (raylog_group_lag_seconds) > 600
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Group {{ $labels.group }} is {{ $value | humanizeDuration }} behind on topic {{ $labels.topic }}"
          description: Its consumers are slow or have stopped. Delete the group if it is no longer in use.

      - alert: RaylogTablesFailing
        expr: max by (job, namespace) (raylog_controller_tables_failing) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Iceberg tables that cannot be written: {{ $value }}"
          description: Run 'raylog doctor' to list them with the reasons.

      - alert: RaylogTablesHoldRecords
        # Raise the threshold if a topic's raylog.table.delay.ms is longer.
        expr: >-
          max by (job, namespace)
          (raylog_controller_tables_held_bytes > 0 and raylog_controller_tables_behind_seconds > 900)
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "An Iceberg table is behind, and topics hold {{ $value | humanize1024 }}B for their tables"
          description: >-
            Retention and log cleaning wait for a topic's table. Run 'raylog doctor' to find the table and the cause.
            The topic setting raylog.table.hold.bytes limits the bytes, at the price of gaps in the table.

      - alert: RaylogTablesRejectRecords
        # The range bridges the time in which a restarted controller has not opened the tables yet.
        expr: max by (job, namespace) (max_over_time(raylog_controller_tables_rejected_records[3m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "Records that Iceberg tables have rejected: {{ $value }}"
          description: >-
            Run 'raylog doctor' for the topics and reasons. Fix the cause and run 'raylog topics retry-rejected', or
            delete the rows from the table of rejected records.

      - alert: RaylogTableGap
        expr: >-
          min by (job, namespace)
          (raylog_node_time_seconds - max_over_time(raylog_controller_tables_last_gap_time_seconds[3m])) < 900
        labels:
          severity: warning
        annotations:
          summary: A topic has removed records before its Iceberg table had them
          description: Run 'raylog doctor' for the topic and the offsets. It reports a gap for a week.

      - alert: RaylogStandbyStalled
        expr: >-
          max by (job, namespace)
          (raylog_controller_source_unseen_seconds > 60 or raylog_controller_source_offsets_age_seconds > 60)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The standby cluster's view of its primary is {{ $value | humanizeDuration }} old"
          description: Run 'raylog standby status' to see why it cannot read the primary's bucket.
