# Alert rules for peers whose section observations.metrics has enable_stats: true.
groups:
  # Every problem that ipfs-cluster-ctl health reports raises exactly one of these, if it lasts. Each peer reports the whole
  # cluster, so there is one alert for all.
  - name: ipfs-cluster-health
    rules:
      - alert: ClusterContentUnavailable
        expr: max by (job) (ipfscluster_health_problems{kind="no_copy"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} pins have no copy at any present peer"
          description: "Start the peers that ipfs-cluster-ctl health lists as missing, or restore their content from a backup."
      - alert: ClusterCritical
        expr: max by (job, kind) (ipfscluster_health_problems{condition="critical", kind!="no_copy"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The cluster is critical: {{ $labels.kind }}"
          description: "ipfs-cluster-ctl health says what to do. A peer that is not ready is critical only in its own report."
      - alert: ClusterCopiesMissing
        # New copies are begun after cluster.repinning_delay, 5 minutes by default.
        expr: max by (job) (ipfscluster_health_problems{kind="too_few_copies"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} pins have fewer copies than their minimum"
          description: "ipfs-cluster-ctl health says why. Start the missing peers, or add one with free space, and check that cluster.disable_repinning is false."
      - alert: ClusterPinsFail
        expr: max by (job) (ipfscluster_health_problems{kind="pin_errors"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} pins have an error"
          description: "ipfs-cluster-ctl status --filter error lists them with the reason. The peer retries them."
      - alert: ClusterPeerBehind
        expr: max by (job) (ipfscluster_health_problems{kind="pinset_behind"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A peer lacks changes of the pinset"
          description: "ipfs-cluster-ctl health names it. Are the peers that made the latest changes up and connected to it?"
      - alert: ClusterPinsetsDiffer
        expr: max by (job) (ipfscluster_health_problems{kind="pinset_differs"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The pinsets of the peers differ"
          description: "Compare ipfs-cluster-ctl state digest at each peer. Are all of them connected (ipfs-cluster-ctl peers ls), and do they trust the same peers?"
      - alert: ClusterDegraded
        expr: >-
          max by (job, kind)
          (ipfscluster_health_problems{condition="degraded", kind!~"too_few_copies|pin_errors|pinset_behind|pinset_differs"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cluster is degraded: {{ $labels.kind }}"
          description: "ipfs-cluster-ctl health says what to do."
  # What only Prometheus can see, and warnings about single peers. These are critical only if no peer can report.
  - name: ipfs-cluster
    rules:
      - alert: ClusterDown
        expr: max by (job) (up{job="ipfs-cluster"}) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No peer answers"
          description: "Nothing reports the health of the cluster. Check the peers' logs."
      - alert: ClusterPeerDown
        expr: up{job="ipfs-cluster"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Its copies are unavailable. Check the peer's log and its IPFS daemon."
      - alert: ClusterCopyDamaged
        # A copy is repaired within seconds if any peer has the damaged blocks.
        expr: ipfscluster_copies_unrepaired > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} damaged copies on {{ $labels.instance }} cannot be repaired"
          description: "No present peer may have the damaged blocks. Start the missing peers, or add the content again. ipfs-cluster-ctl verify --all lists the pins."
      - alert: ClusterWebhookEventsLost
        expr: increase(ipfscluster_webhook_events_skipped[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has skipped events of a webhook"
          description: "The receiver will never get them, which can include reports of lost copies. The log says why: repair the receiver, or raise its retry_for or cluster.feed_events."
      - alert: ClusterQueueStuck
        expr: ipfscluster_pin_queue_oldest_seconds > 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A pin has been queued for {{ $value | humanizeDuration }} on {{ $labels.instance }}"
          description: "Raise pin_tracker.stateless.concurrent_pins, or check whether the IPFS daemon finds providers."
      - alert: ClusterDiskSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(ipfscluster_datastore_sync_duration_seconds_bucket[10m]))) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} to make pins durable"
          description: "Every acknowledged pin waits for that. Give the peer's folder a faster or a dedicated disk."
      - alert: ClusterApiFails
        expr: sum by (instance) (rate(ipfscluster_http_request_duration_seconds_count{status=~"5.."}[10m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The REST API of {{ $labels.instance }} returns errors"
          description: "The log says which requests fail, and why."
      - alert: ClusterDiskFull
        # The metric is missing when the repository is full, and when the IPFS daemon does not answer.
        expr: >-
          (ipfscluster_informer_disk >= 0 and ipfscluster_informer_disk < 1e9)
          or last_over_time(ipfscluster_informer_disk[7d]) unless ipfscluster_informer_disk and on (instance) up == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The IPFS repository of {{ $labels.instance }} has less than 1 GB left, or its daemon does not answer"
          description: "New pins go elsewhere as long as others have room. Collect garbage (ipfs-cluster-ctl ipfs gc), or raise Datastore.StorageMax of the Kubo (10 GB by default) or storage_max of the embedded node."
