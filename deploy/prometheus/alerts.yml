# Alert rules for peers whose section observations.metrics has enable_stats: true.
groups:
  - name: ipfs-cluster
    rules:
      - alert: ClusterPeerDown
        expr: up{job="ipfs-cluster"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Its copies are unavailable. Check the peer's log and its IPFS daemon."
      - alert: ClusterContentUnavailable
        # Each peer reports the whole cluster, so this is one alert instead of one for each peer.
        expr: max by (job) (ipfscluster_pins_without_copy) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} pins have no copy at any present peer"
          description: "Start the peers that ipfs-cluster-ctl health lists as missing, or restore their content from a backup."
      - alert: ClusterCopiesMissing
        # New copies are begun after cluster.repinning_delay, 5 minutes by default.
        expr: max by (job) (ipfscluster_pins_below_minimum) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} pins have fewer copies than their minimum"
          description: "ipfs-cluster-ctl health says why. Start the missing peers, or add one with free space, and check that cluster.disable_repinning is false."
      - alert: ClusterCopyDamaged
        # A copy is repaired within seconds if any peer has the damaged blocks.
        expr: ipfscluster_copies_unrepaired > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} damaged copies on {{ $labels.instance }} cannot be repaired"
          description: "No present peer may have the damaged blocks. Start the missing peers, or add the content again. ipfs-cluster-ctl verify --all lists the pins."
      - alert: ClusterWebhookEventsLost
        expr: increase(ipfscluster_webhook_events_skipped[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has skipped events of a webhook"
          description: "The receiver will never get them, which can include reports of lost copies. The log says why: repair the receiver, or raise its retry_for or cluster.feed_events."
      - alert: ClusterPinsFail
        expr: ipfscluster_pins_pin_error > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} pins cannot be pinned on {{ $labels.instance }}"
          description: "ipfs-cluster-ctl status --filter error lists them with the reason. The peer retries them."
      - alert: ClusterQueueStuck
        expr: ipfscluster_pin_queue_oldest_seconds > 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A pin has been queued for {{ $value | humanizeDuration }} on {{ $labels.instance }}"
          description: "Raise pin_tracker.stateless.concurrent_pins, or check whether the IPFS daemon finds providers."
      - alert: ClusterPeerBehind
        expr: ipfscluster_crdt_lag_seconds > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has been behind the pinset for {{ $value | humanizeDuration }}"
          description: "It cannot fetch a block of the pinset's history. Are the peers that made the latest changes up and connected to it?"
      - alert: ClusterPinsetsDiffer
        # While pins are added all the time, healthy peers differ at any moment, too. So this looks for a peer whose pinset has stopped changing.
        expr: >-
          changes(ipfscluster_pinset_digest[10m]) == 0
          and on (job) max by (job) (ipfscluster_pinset_digest) != min by (job) (ipfscluster_pinset_digest)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The pinset of {{ $labels.instance }} differs from that of other peers"
          description: "Compare ipfs-cluster-ctl state digest at each peer. Are all of them connected (ipfs-cluster-ctl peers ls), and do they trust the same peers?"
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
