# promtool test rules deploy/prometheus/alerts.test.yml
# Each test compares all alerts that fire, so it also shows that the others stay silent. Peer `b` is always healthy.
rule_files: [alerts.yml]
tests:
  - name: content without a copy raises one alert for all peers
    interval: 1m
    input_series:
      - {series: 'ipfscluster_health_problems{job="ipfs-cluster", instance="a", kind="no_copy", condition="critical"}', values: 0 2x6 0}
      - {series: 'ipfscluster_health_problems{job="ipfs-cluster", instance="c", kind="no_copy", condition="critical"}', values: 0 2x6 0}
    promql_expr_test:
      - {eval_time: 5m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 6m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterContentUnavailable", alertstate="firing", severity="critical", job="ipfs-cluster"}', value: 1}
      - {eval_time: 8m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
  - name: another critical problem
    interval: 1m
    input_series:
      - {series: 'ipfscluster_health_problems{job="ipfs-cluster", instance="a", kind="missing_shards", condition="critical"}', values: 0 2x6 0}
      - {series: 'ipfscluster_health_problems{job="ipfs-cluster", instance="c", kind="missing_shards", condition="critical"}', values: 0 2x6 0}
    promql_expr_test:
      - {eval_time: 5m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 6m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterCritical", alertstate="firing", severity="critical", job="ipfs-cluster", kind="missing_shards"}', value: 1}
      - {eval_time: 8m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
  - name: copies are not replaced in time
    interval: 1m
    input_series:
      - {series: 'ipfscluster_health_problems{job="ipfs-cluster", instance="a", kind="too_few_copies", condition="degraded"}', values: 0 2x31 0}
      - {series: 'ipfscluster_health_problems{job="ipfs-cluster", instance="c", kind="too_few_copies", condition="degraded"}', values: 0 2x31 0}
    promql_expr_test:
      - {eval_time: 30m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 31m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterCopiesMissing", alertstate="firing", severity="warning", job="ipfs-cluster"}', value: 1}
      - {eval_time: 33m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
  - name: pins fail for an hour
    interval: 1m
    input_series:
      - {series: 'ipfscluster_health_problems{job="ipfs-cluster", instance="a", kind="pin_errors", condition="degraded"}', values: 0 2x61 0}
      - {series: 'ipfscluster_health_problems{job="ipfs-cluster", instance="c", kind="pin_errors", condition="degraded"}', values: 0 2x61 0}
    promql_expr_test:
      - {eval_time: 60m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 61m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterPinsFail", alertstate="firing", severity="warning", job="ipfs-cluster"}', value: 1}
      - {eval_time: 63m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
  - name: a peer stays behind
    interval: 1m
    input_series:
      - {series: 'ipfscluster_health_problems{job="ipfs-cluster", instance="a", kind="pinset_behind", condition="degraded"}', values: 0 2x16 0}
      - {series: 'ipfscluster_health_problems{job="ipfs-cluster", instance="c", kind="pinset_behind", condition="degraded"}', values: 0 2x16 0}
    promql_expr_test:
      - {eval_time: 15m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 16m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterPeerBehind", alertstate="firing", severity="warning", job="ipfs-cluster"}', value: 1}
      - {eval_time: 18m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
  - name: the pinsets stay different
    interval: 1m
    input_series:
      - {series: 'ipfscluster_health_problems{job="ipfs-cluster", instance="a", kind="pinset_differs", condition="degraded"}', values: 0 2x16 0}
      - {series: 'ipfscluster_health_problems{job="ipfs-cluster", instance="c", kind="pinset_differs", condition="degraded"}', values: 0 2x16 0}
    promql_expr_test:
      - {eval_time: 15m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 16m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterPinsetsDiffer", alertstate="firing", severity="warning", job="ipfs-cluster"}', value: 1}
      - {eval_time: 18m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
  - name: any other problem, such as backups that fail
    interval: 1m
    input_series:
      - {series: 'ipfscluster_health_problems{job="ipfs-cluster", instance="a", kind="backups", condition="degraded"}', values: 0 2x16 0}
      - {series: 'ipfscluster_health_problems{job="ipfs-cluster", instance="c", kind="backups", condition="degraded"}', values: 0 2x16 0}
    promql_expr_test:
      - {eval_time: 15m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 16m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterDegraded", alertstate="firing", severity="warning", job="ipfs-cluster", kind="backups"}', value: 1}
      - {eval_time: 18m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
  - name: all peers are down
    interval: 1m
    input_series:
      - {series: 'up{job="ipfs-cluster", instance="a"}', values: 1 0x10}
    promql_expr_test:
      - eval_time: 6m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterDown", alertstate="firing", severity="critical", job="ipfs-cluster"}', value: 1}
          - {labels: 'ALERTS{alertname="ClusterPeerDown", alertstate="firing", severity="warning", job="ipfs-cluster", instance="a"}', value: 1}
  - name: a peer is down for five minutes
    interval: 1m
    input_series:
      - {series: 'up{job="ipfs-cluster", instance="a"}', values: 1 0x10}
      - {series: 'up{job="ipfs-cluster", instance="b"}', values: 1x11}
    promql_expr_test:
      - {eval_time: 5m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 6m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterPeerDown", alertstate="firing", severity="warning", job="ipfs-cluster", instance="a"}', value: 1}
  - name: a damaged copy is not repaired
    interval: 1m
    input_series:
      - {series: 'ipfscluster_copies_unrepaired{job="ipfs-cluster", instance="a"}', values: 1x20}
      - {series: 'ipfscluster_copies_unrepaired{job="ipfs-cluster", instance="b"}', values: 0x20}
    promql_expr_test:
      - {eval_time: 14m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 15m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterCopyDamaged", alertstate="firing", severity="warning", job="ipfs-cluster", instance="a"}', value: 1}
  - name: a webhook skips events, which a restart does not look like
    interval: 1m
    input_series:
      - {series: 'ipfscluster_webhook_events_skipped{job="ipfs-cluster", instance="a"}', values: 0x4 7x80}
      - {series: 'ipfscluster_webhook_events_skipped{job="ipfs-cluster", instance="b"}', values: 7x4 0x80}
    promql_expr_test:
      - {eval_time: 4m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 6m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterWebhookEventsLost", alertstate="firing", severity="warning", job="ipfs-cluster", instance="a"}', value: 1}
      - {eval_time: 70m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
  - name: a pin stays in the queue
    interval: 1m
    input_series:
      - {series: 'ipfscluster_pin_queue_oldest_seconds{job="ipfs-cluster", instance="a"}', values: 0+60x80}
      - {series: 'ipfscluster_pin_queue_oldest_seconds{job="ipfs-cluster", instance="b"}', values: 100x80}
    promql_expr_test:
      - {eval_time: 75m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 76m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterQueueStuck", alertstate="firing", severity="warning", job="ipfs-cluster", instance="a"}', value: 1}
  - name: syncs are slow
    interval: 1m
    input_series:
      - {series: 'ipfscluster_datastore_sync_duration_seconds_bucket{job="ipfs-cluster", instance="a", le="1"}', values: 0+5x20}
      - {series: 'ipfscluster_datastore_sync_duration_seconds_bucket{job="ipfs-cluster", instance="a", le="5"}', values: 0+10x20}
      - {series: 'ipfscluster_datastore_sync_duration_seconds_bucket{job="ipfs-cluster", instance="a", le="+Inf"}', values: 0+10x20}
      - {series: 'ipfscluster_datastore_sync_duration_seconds_bucket{job="ipfs-cluster", instance="b", le="1"}', values: 0+10x20}
      - {series: 'ipfscluster_datastore_sync_duration_seconds_bucket{job="ipfs-cluster", instance="b", le="5"}', values: 0+10x20}
      - {series: 'ipfscluster_datastore_sync_duration_seconds_bucket{job="ipfs-cluster", instance="b", le="+Inf"}', values: 0+10x20}
    promql_expr_test:
      - {eval_time: 15m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 17m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterDiskSlow", alertstate="firing", severity="warning", instance="a"}', value: 1}
  - name: the API fails, which refused requests do not count as
    interval: 1m
    input_series:
      - {series: 'ipfscluster_http_request_duration_seconds_count{job="ipfs-cluster", instance="a", status="500"}', values: 0+60x20}
      - {series: 'ipfscluster_http_request_duration_seconds_count{job="ipfs-cluster", instance="b", status="404"}', values: 0+60x20}
    promql_expr_test:
      - {eval_time: 10m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 15m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterApiFails", alertstate="firing", severity="warning", instance="a"}', value: 1}
  - name: little space is left
    interval: 1m
    input_series:
      - {series: 'ipfscluster_informer_disk{job="ipfs-cluster", instance="a"}', values: 500000000x20}
      - {series: 'ipfscluster_informer_disk{job="ipfs-cluster", instance="b"}', values: 5000000000x20}
    promql_expr_test:
      - {eval_time: 14m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 15m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterDiskFull", alertstate="firing", severity="warning", job="ipfs-cluster", instance="a"}', value: 1}
  - name: the metric of free space ends, at a peer that runs and at one that is down
    interval: 1m
    input_series:
      - {series: 'ipfscluster_informer_disk{job="ipfs-cluster", instance="a"}', values: 5000000000 stale}
      - {series: 'up{job="ipfs-cluster", instance="a"}', values: 1x20}
      - {series: 'ipfscluster_informer_disk{job="ipfs-cluster", instance="c"}', values: 5000000000 stale}
      - {series: 'up{job="ipfs-cluster", instance="c"}', values: 1 0x19}
    promql_expr_test:
      - eval_time: 16m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterDiskFull", alertstate="firing", severity="warning", job="ipfs-cluster", instance="a"}', value: 1}
          - {labels: 'ALERTS{alertname="ClusterPeerDown", alertstate="firing", severity="warning", job="ipfs-cluster", instance="c"}', value: 1}
