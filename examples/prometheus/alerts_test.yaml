# promtool test rules alerts_test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: no alert fires for a healthy cluster
    interval: 1m
    input_series:
      - {series: 'offset_sidecar_build_info{job="a", instance="1", version="v1", cluster="c"}', values: 1x30}
      - {series: 'offset_sidecar_active{job="a", instance="1"}', values: 1x30}
      - {series: 'offset_sidecar_build_info{job="a", instance="2", version="v1", cluster="c"}', values: 1x30}
      - {series: 'offset_sidecar_active{job="a", instance="2"}', values: 0x30}
      - {series: 'offset_sidecar_build_info{job="a", instance="3", version="v1", cluster="another"}', values: 1x30}
      - {series: 'offset_sidecar_active{job="a", instance="3"}', values: 1x30}
      - {series: 'offset_sidecar_sidecars{job="a", instance="1"}', values: 3x30}
      - {series: 'offset_sidecar_voters{job="a", instance="1"}', values: 3x30}
      - {series: 'offset_sidecar_voters_alive{job="a", instance="1"}', values: 3x30}
      - {series: 'offset_sidecar_voters_on_one_machine{job="a", instance="1"}', values: 2x10 1x20}
      - {series: 'offset_sidecar_commit_timeouts_total{job="a", instance="1"}', values: 7x30}
      - {series: 'offset_sidecar_fsync_duration_seconds_bucket{job="a", instance="1", le="0.003"}', values: 0+100x30}
      - {series: 'offset_sidecar_fsync_duration_seconds_bucket{job="a", instance="1", le="+Inf"}', values: 0+100x30}
      - {series: 'offset_sidecar_disk_free_bytes{job="a", instance="1"}', values: 9000000000x30}
      - {series: 'offset_sidecar_store_bytes{job="a", instance="1"}', values: 5000000x30}
      - {series: 'offset_sidecar_mirror_lag_seconds{job="a", instance="1"}', values: 5x30}
      - {series: 'offset_sidecar_claims_lost_total{job="a", instance="1"}', values: 0x30}
      - {series: 'offset_sidecar_groups_refused{job="a", instance="1"}', values: 0x30}
      - {series: 'offset_sidecar_ready{job="a", instance="1", check="upstream"}', values: 1x30}
      - {series: 'offset_sidecar_ready{job="a", instance="1", check="broker listeners"}', values: 1x30}
      - {series: 'offset_sidecar_connections_refused_total{job="a", instance="1"}', values: 7x30}
      - {series: 'offset_sidecar_group_lag_sum{job="a", instance="1", group="g", topic="t"}', values: 500-10x30}
      - {series: 'offset_sidecar_group_lag_seconds_max{job="a", instance="1", group="g", topic="t"}', values: 400x30}
      - {series: 'offset_sidecar_group_status{job="a", instance="1", group="g"}', values: 3x30}
      - {series: 'offset_sidecar_group_lag_sum{job="a", instance="1", group="paused", topic="t"}', values: 0+10x30}
      - {series: 'offset_sidecar_group_lag_seconds_max{job="a", instance="1", group="paused", topic="t"}', values: 400x30}
      - {series: 'offset_sidecar_group_status{job="a", instance="1", group="paused"}', values: 0x30}
      - {series: 'offset_sidecar_group_lag_sum{job="a", instance="1", group="limited", topic="t"}', values: 0+10x30}
      - {series: 'offset_sidecar_group_lag_seconds_max{job="a", instance="1", group="limited", topic="t"}', values: 400x30}
      - {series: 'offset_sidecar_group_rate_limit{job="a", instance="1", group="limited"}', values: 200x30}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30m, exp_samples: []}

  - name: with pushed metrics, a failover fires no alert
    interval: 1m
    input_series:
      - {series: 'offset_sidecar_build_info{job="a", instance="killed", cluster="c"}', values: 1x9}
      - {series: 'offset_sidecar_active{job="a", instance="killed"}', values: 1x9}
      - {series: 'offset_sidecar_build_info{job="a", instance="2", cluster="c"}', values: 1x20}
      - {series: 'offset_sidecar_active{job="a", instance="2"}', values: 0x8 1x11}
    promql_expr_test:
      - {expr: 'max_over_time(ALERTS{alertstate="firing"}[20m])', eval_time: 20m, exp_samples: []}

  - name: a pause or a rate limit fires only after an hour
    interval: 1m
    input_series:
      - {series: 'offset_sidecar_group_status{job="a", instance="1", group="paused"}', values: 0x70}
      - {series: 'offset_sidecar_group_rate_limit{job="a", instance="1", group="limited"}', values: 200x70}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 59m, exp_samples: []}
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 61m
        exp_samples:
          - {labels: '{alertname="OffsetSidecarLongPause"}', value: 1}
          - {labels: '{alertname="OffsetSidecarLongRateLimit"}', value: 1}

  - name: every other alert fires
    interval: 1m
    input_series:
      - {series: 'offset_sidecar_build_info{job="none", instance="1", version="v1", cluster="c"}', values: 1x30}
      - {series: 'offset_sidecar_active{job="none", instance="1"}', values: 0x30}
      - {series: 'offset_sidecar_build_info{job="gone", instance="1", version="v1", cluster="c"}', values: 1x20 stale}
      - {series: 'offset_sidecar_active{job="gone", instance="1"}', values: 1x20 stale}
      - {series: 'offset_sidecar_build_info{job="two", instance="1", version="v1", cluster="c"}', values: 1x30}
      - {series: 'offset_sidecar_active{job="two", instance="1"}', values: 1x30}
      - {series: 'offset_sidecar_build_info{job="two", instance="2", version="v1", cluster="c"}', values: 1x30}
      - {series: 'offset_sidecar_active{job="two", instance="2"}', values: 1x30}
      - {series: 'offset_sidecar_build_info{job="few", instance="1", version="v1", cluster="c"}', values: 1x30}
      - {series: 'offset_sidecar_active{job="few", instance="1"}', values: 1x30}
      - {series: 'offset_sidecar_sidecars{job="few", instance="1"}', values: 2x30}
      - {series: 'offset_sidecar_voters{job="few", instance="1"}', values: 3x30}
      - {series: 'offset_sidecar_voters_alive{job="few", instance="1"}', values: 2x30}
      - {series: 'offset_sidecar_voters_on_one_machine{job="few", instance="1"}', values: 2x30}
      - {series: 'offset_sidecar_commit_timeouts_total{job="few", instance="1"}', values: 0+1x30}
      - {series: 'offset_sidecar_fsync_duration_seconds_bucket{job="few", instance="1", le="0.1"}', values: 0+50x30}
      - {series: 'offset_sidecar_fsync_duration_seconds_bucket{job="few", instance="1", le="1"}', values: 0+100x30}
      - {series: 'offset_sidecar_fsync_duration_seconds_bucket{job="few", instance="1", le="+Inf"}', values: 0+100x30}
      - {series: 'offset_sidecar_disk_free_bytes{job="few", instance="1"}', values: 100000000x30}
      - {series: 'offset_sidecar_store_bytes{job="few", instance="1"}', values: 5000000x30}
      - {series: 'offset_sidecar_mirror_lag_seconds{job="few", instance="1"}', values: 0+60x30}
      - {series: 'offset_sidecar_claims_lost_total{job="few", instance="1"}', values: 0x25 1x5}
      - {series: 'offset_sidecar_groups_refused{job="few", instance="1"}', values: 1x30}
      - {series: 'offset_sidecar_ready{job="few", instance="1", check="upstream"}', values: 0x30}
      - {series: 'offset_sidecar_ready{job="few", instance="1", check="broker listeners"}', values: 0x30}
      - {series: 'offset_sidecar_connections_refused_total{job="few", instance="1"}', values: 0+1x30}
      - {series: 'offset_sidecar_group_lag_sum{job="few", instance="1", group="g", topic="t"}', values: 0+10x30}
      - {series: 'offset_sidecar_group_lag_seconds_max{job="few", instance="1", group="g", topic="t"}', values: 400x30}
      - {series: 'offset_sidecar_group_status{job="few", instance="1", group="g"}', values: 6x30}
      - {series: 'offset_sidecar_group_lag_sum{job="few", instance="1", group="hung", topic="t"}', values: 10x30}
      - {series: 'offset_sidecar_group_status{job="few", instance="1", group="hung"}', values: 4x30}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="OffsetSidecarNoneActive"}', value: 1}
          - {labels: '{alertname="OffsetSidecarAllGone"}', value: 1}
          - {labels: '{alertname="OffsetSidecarTwoActive"}', value: 1}
          - {labels: '{alertname="OffsetSidecarOneMoreLossStopsCommits"}', value: 1}
          - {labels: '{alertname="OffsetSidecarQuorumOnOneNode"}', value: 1}
          - {labels: '{alertname="OffsetSidecarCommitsTimeOut"}', value: 1}
          - {labels: '{alertname="OffsetSidecarSlowDisk"}', value: 1}
          - {labels: '{alertname="OffsetSidecarDiskNearlyFull"}', value: 1}
          - {labels: '{alertname="OffsetSidecarMirrorBehind"}', value: 1}
          - {labels: '{alertname="OffsetSidecarClaimLost"}', value: 1}
          - {labels: '{alertname="OffsetSidecarGroupRefused"}', value: 1}
          - {labels: '{alertname="OffsetSidecarKafkaUnreachable"}', value: 1}
          - {labels: '{alertname="OffsetSidecarBrokerHidden"}', value: 1}
          - {labels: '{alertname="OffsetSidecarClientsRefused"}', value: 1}
          - {labels: '{alertname="OffsetSidecarLagGrows"}', value: 1}
          - {labels: '{alertname="OffsetSidecarGroupDoesNotGetOn"}', value: 1}
          - {labels: '{alertname="OffsetSidecarGroupDoesNotCommit"}', value: 1}
