# Alerts for Prometheus. Applications are told apart by --cluster, and by the job that scrapes them.
# Each says in `do` what to do. All metrics are in docs/reference/metrics.md.
groups:
  - name: offset-sidecar
    rules:
      - alert: OffsetSidecarNoneActive
        expr: sum by (job, cluster) (offset_sidecar_active * on (job, instance) group_left (cluster) offset_sidecar_build_info) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No sidecar of {{ $labels.cluster }} answers group calls. Consumers read on, but cannot commit or rebalance.
          do: Start the sidecars that are down, more than half of those that vote. If they are lost for good, see `offset-sidecar recover`.

      - alert: OffsetSidecarAllGone
        expr: group by (job, cluster) (last_over_time(offset_sidecar_build_info[1h])) unless on (job, cluster) group by (job, cluster) (offset_sidecar_build_info)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No sidecar of {{ $labels.cluster }} is left, or none that Prometheus reaches.
          do: Start them again; with their disks lost, too, groups go on from your Kafka's copy. If you have stopped them yourself, this ends by itself within an hour.

      - alert: OffsetSidecarTwoActive
        expr: sum by (job, cluster) (offset_sidecar_active * on (job, instance) group_left (cluster) offset_sidecar_build_info) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} sidecars of {{ $labels.cluster }} answer group calls apart from each other: records are read more than once."
          do: Give all of them the same --cluster, and --join with the address of another, and restart those that `offset-sidecar members` does not list.

      - alert: OffsetSidecarOneMoreLossStopsCommits
        expr: offset_sidecar_active == 1 and offset_sidecar_sidecars > 1 and offset_sidecar_voters_alive - 1 <= offset_sidecar_voters / 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Of {{ $labels.job }}, so few sidecars with a copy are left that nobody can commit if one more is lost.
          do: Start those that are down, or new ones, until there are three or more. `offset-sidecar members` names who is missing.

      - alert: OffsetSidecarCommitsTimeOut
        expr: increase(offset_sidecar_commit_timeouts_total[5m]) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Commits at {{ $labels.instance }} are not on enough disks in time. Clients try again, and may read records twice.
          do: Look for a slow disk (offset_sidecar_fsync_duration_seconds) or a slow network between the sidecars.

      - alert: OffsetSidecarSlowDisk
        expr: histogram_quantile(0.99, rate(offset_sidecar_fsync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Writes to the disk of {{ $labels.instance }} take {{ $value | humanizeDuration }}. Every commit waits for them.
          do: Move --data-dir to a faster disk, or away from what else uses this one.

      - alert: OffsetSidecarDiskNearlyFull
        expr: offset_sidecar_disk_free_bytes < 256 * 1024 * 1024 and offset_sidecar_store_bytes > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The disk of {{ $labels.instance }} has {{ $value | humanize1024 }}B left. Below 72 MiB it refuses commits.
          do: Free some space on the file system of --data-dir, or enlarge it. The sidecar itself keeps little.

      - alert: OffsetSidecarMirrorBehind
        expr: offset_sidecar_mirror_lag_seconds > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Your Kafka lacks the commits of the last {{ $value | humanizeDuration }}. Lag tools that ask it show too much.
          do: See that Kafka is up; the log of {{ $labels.instance }} names the groups and why they cannot be written.

      - alert: OffsetSidecarClaimLost
        expr: increase(offset_sidecar_claims_lost_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: A group that the sidecars hold in your Kafka was taken from them. A consumer may be connected to Kafka directly.
          do: The log of {{ $labels.instance }} names the group. Put all its consumers behind the sidecars, or none.

      - alert: OffsetSidecarGroupRefused
        expr: offset_sidecar_groups_refused > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} groups are not served, because consumers or other sidecars still hold them in your Kafka."
          do: The log of {{ $labels.instance }} names them. Stop consumers that are connected to Kafka directly, or move their groups one by one with `offset-sidecar adopt`; have other sidecars join these.

      - alert: OffsetSidecarKafkaUnreachable
        expr: offset_sidecar_ready{check="upstream"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not reach your Kafka. Groups work, records do not flow."
          do: See that Kafka is up, and that --upstream names it; `offset-sidecar doctor` tries the way there.

      - alert: OffsetSidecarBrokerHidden
        expr: offset_sidecar_ready{check="broker listeners"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Clients of {{ $labels.instance }} do not reach all brokers, as another process holds a port. Some partitions stand still.
          do: The log names the port. Free it, or choose others with --listen.

      - alert: OffsetSidecarClientsRefused
        expr: increase(offset_sidecar_connections_refused_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has closed connections of clients, because it has as many as it may."
          do: Find out who opens so many, or raise --max-connections, and the limit of open files with it.

      - alert: OffsetSidecarLagGrows
        expr: offset_sidecar_group_lag_seconds_max > 300 and deriv(offset_sidecar_group_lag_sum[10m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Group {{ $labels.group }} is {{ $value | humanizeDuration }} behind in topic {{ $labels.topic }}, and falls further behind.
          do: "`offset-sidecar groups explain {{ $labels.group }}` says what it waits for. If all is well there, it needs more members or faster ones."

      - alert: OffsetSidecarGroupDoesNotGetOn
        expr: offset_sidecar_group_status >= 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Group {{ $labels.group }} leaves records unread, as its consumer hangs or is gone.
          do: "`offset-sidecar groups explain {{ $labels.group }}` says which partition, who has it and what to do."
