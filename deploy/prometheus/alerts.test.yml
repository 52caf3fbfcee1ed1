# promtool test rules deploy/prometheus/alerts.test.yml
# Each test compares all alerts that fire, so it also shows that the others stay silent. Peer `b` is always healthy.
rule_files: [alerts.yml]
tests:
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
          - {labels: 'ALERTS{alertname="ClusterPeerDown", alertstate="firing", severity="critical", job="ipfs-cluster", instance="a"}', value: 1}
  - name: content without a copy raises one alert for all peers
    interval: 1m
    input_series:
      - {series: 'ipfscluster_pins_without_copy{job="ipfs-cluster", instance="a"}', values: 0 2x9 0}
      - {series: 'ipfscluster_pins_without_copy{job="ipfs-cluster", instance="c"}', values: 0 2x9 0}
    promql_expr_test:
      - {eval_time: 5m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 6m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterContentUnavailable", alertstate="firing", severity="critical", job="ipfs-cluster"}', value: 1}
      - {eval_time: 11m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
  - name: copies that are replaced in time raise no alert, others do
    interval: 1m
    input_series:
      - {series: 'ipfscluster_pins_below_minimum{job="ipfs-cluster", instance="a"}', values: 3x19 0 3x40}
    promql_expr_test:
      - {eval_time: 19m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - {eval_time: 50m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 51m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterCopiesMissing", alertstate="firing", severity="warning", job="ipfs-cluster"}', value: 1}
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
          - {labels: 'ALERTS{alertname="ClusterCopyDamaged", alertstate="firing", severity="critical", job="ipfs-cluster", instance="a"}', value: 1}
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
  - name: pins fail for an hour
    interval: 1m
    input_series:
      - {series: 'ipfscluster_pins_pin_error{job="ipfs-cluster", instance="a"}', values: 1x70}
      - {series: 'ipfscluster_pins_pin_error{job="ipfs-cluster", instance="b"}', values: 0x70}
    promql_expr_test:
      - {eval_time: 59m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 60m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterPinsFail", alertstate="firing", severity="warning", job="ipfs-cluster", instance="a"}', value: 1}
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
  - name: a peer stays behind
    interval: 1m
    input_series:
      - {series: 'ipfscluster_crdt_lag_seconds{job="ipfs-cluster", instance="a"}', values: 0+60x20}
      - {series: 'ipfscluster_crdt_lag_seconds{job="ipfs-cluster", instance="b"}', values: 0x20}
    promql_expr_test:
      - {eval_time: 15m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 16m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterPeerBehind", alertstate="firing", severity="warning", job="ipfs-cluster", instance="a"}', value: 1}
  - name: one pinset stops changing
    interval: 1m
    input_series:
      - {series: 'ipfscluster_pinset_digest{job="ipfs-cluster", instance="a"}', values: 1+1x4 5x30}
      - {series: 'ipfscluster_pinset_digest{job="ipfs-cluster", instance="b"}', values: 1+1x35}
    promql_expr_test:
      - {eval_time: 12m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 20m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="ClusterPinsetsDiffer", alertstate="firing", severity="warning", job="ipfs-cluster", instance="a"}', value: 1}
  - name: pinsets that differ while both change raise no alert
    interval: 1m
    input_series:
      - {series: 'ipfscluster_pinset_digest{job="ipfs-cluster", instance="a"}', values: 1+2x30}
      - {series: 'ipfscluster_pinset_digest{job="ipfs-cluster", instance="b"}', values: 2+2x30}
    promql_expr_test:
      - {eval_time: 30m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
  - name: equal pinsets that rest raise no alert
    interval: 1m
    input_series:
      - {series: 'ipfscluster_pinset_digest{job="ipfs-cluster", instance="a"}', values: 5x30}
      - {series: 'ipfscluster_pinset_digest{job="ipfs-cluster", instance="b"}', values: 5x30}
    promql_expr_test:
      - {eval_time: 30m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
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
          - {labels: 'ALERTS{alertname="ClusterPeerDown", alertstate="firing", severity="critical", job="ipfs-cluster", instance="c"}', value: 1}
