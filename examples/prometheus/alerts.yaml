# Prometheus alert rules. Applications are identified by their --cluster name and scrape job.
# Each alert's `do` annotation suggests a fix. The metrics are described in docs/reference/metrics.md.
groups:
  - name: offset-sidecar
    rules:
      - alert: OffsetSidecarNoneActive
        # With pushed metrics, the last sample of a dead sidecar stays visible for 5 minutes.
        expr: sum by (job, cluster) ((offset_sidecar_active and time() - timestamp(offset_sidecar_active) < 90) * on (job, instance) group_left (cluster) offset_sidecar_build_info) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No sidecar of {{ $labels.cluster }} is active. Consumers keep reading, but cannot commit or rebalance.
          do: With --auto-recover, `offset-sidecar status` says what the recovery waits for. Otherwise, restart the sidecars that are down until a majority of the voters is up. If they are permanently lost, see `offset-sidecar recover`.

      - alert: OffsetSidecarAllGone
        expr: group by (job, cluster) (last_over_time(offset_sidecar_build_info[1h])) unless on (job, cluster) group by (job, cluster) (offset_sidecar_build_info)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: All sidecars of {{ $labels.cluster }} are down or unreachable from Prometheus.
          do: Restart them. If their disks are lost too, groups resume from the offsets mirrored upstream. If you stopped them on purpose, the alert clears within an hour.

      - alert: OffsetSidecarTwoActive
        # Likewise. This waits for longer than a dead sidecar's sample counts.
        expr: sum by (job, cluster) ((offset_sidecar_active and time() - timestamp(offset_sidecar_active) < 90) * on (job, instance) group_left (cluster) offset_sidecar_build_info) > 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} sidecars of {{ $labels.cluster }} are active at the same time, so records are consumed more than once."
          do: Set the same --cluster on all of them and point --join at their peers. Then restart those that `offset-sidecar members` does not list.

      - alert: OffsetSidecarOneMoreLossStopsCommits
        expr: offset_sidecar_active == 1 and offset_sidecar_sidecars > 1 and offset_sidecar_voters_alive - 1 <= offset_sidecar_voters / 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Commits in {{ $labels.job }} will stop if one more voter is lost.
          do: Restart or add sidecars until at least three are up. `offset-sidecar members` shows which are missing.

      - alert: OffsetSidecarQuorumOnOneNode
        expr: offset_sidecar_voters_on_one_machine > 1 and 2 * offset_sidecar_voters_on_one_machine >= offset_sidecar_voters and offset_sidecar_active == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} voters of {{ $labels.job }} share a node. If it fails, the groups stop on all other nodes too."
          do: "`offset-sidecar members` shows each voter's machine. Move one of those that share it. On Kubernetes, delete its pod once another node has capacity."

      - alert: OffsetSidecarCommitsTimeOut
        expr: increase(offset_sidecar_commit_timeouts_total[5m]) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Commits on {{ $labels.instance }} time out before they are replicated. Clients retry and may read records twice.
          do: Look for a slow disk (offset_sidecar_fsync_duration_seconds) or a slow network between the sidecars.

      - alert: OffsetSidecarSlowDisk
        expr: histogram_quantile(0.99, rate(offset_sidecar_fsync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 fsync time on {{ $labels.instance }} is {{ $value | humanizeDuration }}. Every commit waits for this disk.
          do: Move --data-dir to a faster disk, or to one that other workloads do not use.

      - alert: OffsetSidecarDiskNearlyFull
        expr: offset_sidecar_disk_free_bytes < 256 * 1024 * 1024 and offset_sidecar_store_bytes > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The disk of {{ $labels.instance }} has {{ $value | humanize1024 }}B free. Below 72 MiB, commits are rejected.
          do: Free some space on the --data-dir file system, or enlarge it. The sidecar itself stores little data.

      - alert: OffsetSidecarMirrorBehind
        expr: offset_sidecar_mirror_lag_seconds > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Offsets mirrored to the upstream cluster are {{ $value | humanizeDuration }} behind. Tools that read them overstate the lag.
          do: Check that the upstream cluster is up. The log of {{ $labels.instance }} names the groups and the errors.

      - alert: OffsetSidecarClaimLost
        expr: increase(offset_sidecar_claims_lost_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The sidecars lost their claim on an upstream group. A consumer may be connected to Kafka directly.
          do: The log of {{ $labels.instance }} names the group. Connect either all of its consumers to the sidecars, or none.

      - alert: OffsetSidecarGroupRefused
        expr: offset_sidecar_groups_refused > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} groups are not served because other consumers or sidecars are still members of them in the upstream cluster."
          do: The log of {{ $labels.instance }} names them. Stop consumers that are connected to Kafka directly, or migrate each group with `offset-sidecar adopt`. If other sidecars use the groups, join them to this cluster.

      - alert: OffsetSidecarKafkaUnreachable
        expr: offset_sidecar_ready{check="upstream"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach the upstream cluster. Groups still work, but clients cannot produce or fetch."
          do: Check that Kafka is up and that --upstream is correct. `offset-sidecar doctor` tests the connection.

      - alert: OffsetSidecarBrokerHidden
        expr: offset_sidecar_ready{check="broker listeners"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Clients of {{ $labels.instance }} cannot reach every broker because another process uses one of the sidecar's ports. Some partitions are unavailable.
          do: The log names the port. Free it, or choose other ports with --listen.

      - alert: OffsetSidecarClientsRefused
        expr: increase(offset_sidecar_connections_refused_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting clients because it has reached its connection limit."
          do: Find the client that opens so many connections, or raise --max-connections and the open file limit.

      - alert: OffsetSidecarLagGrows
        # Status 0 is a group that is paused, fully or in part, and has no worse partition.
        expr: offset_sidecar_group_lag_seconds_max > 300 and deriv(offset_sidecar_group_lag_sum[10m]) > 0 unless ignoring (topic) (offset_sidecar_group_status == 0 or offset_sidecar_group_rate_limit)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Group {{ $labels.group }} is {{ $value | humanizeDuration }} behind in topic {{ $labels.topic }}, and its lag is growing.
          do: "`offset-sidecar groups explain {{ $labels.group }}` shows what it is waiting for, or whether the topic is paused. If that finds no problem, add consumers or make them faster."

      - alert: OffsetSidecarLongPause
        # The other alerts ignore a paused group, so a pause that was forgotten would be silent.
        expr: offset_sidecar_group_status == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Group {{ $labels.group }} has been paused, fully or in part, for over an hour.
          do: "`offset-sidecar groups explain {{ $labels.group }}` shows who paused it."

      - alert: OffsetSidecarLongRateLimit
        # A limit also hides a consumer that hangs.
        expr: offset_sidecar_group_rate_limit
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Group {{ $labels.group }} has had a rate limit for over an hour.
          do: "`offset-sidecar groups explain {{ $labels.group }}` shows who set it, and whether the group keeps up."

      - alert: OffsetSidecarGroupDoesNotGetOn
        expr: offset_sidecar_group_status >= 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Group {{ $labels.group }} has unread records and is not making progress. A consumer is stuck or has stopped.
          do: "`offset-sidecar groups explain {{ $labels.group }}` shows the partition, its consumer and the fix."

      - alert: OffsetSidecarGroupDoesNotCommit
        # This also fires for a group that has old commits, and now keeps its position outside Kafka.
        expr: offset_sidecar_group_status == 4 and ignoring (topic) offset_sidecar_group_lag_sum > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Group {{ $labels.group }} has unread records, and a consumer has made no progress since it started.
          do: "`offset-sidecar groups explain {{ $labels.group }}` shows the consumer. Check whether it hangs, or roll back its last deploy."
