# Prometheus recording and alerting rules for a cluster. See server/docs/metrics.md.
#
# The rules expect the job name `little-raft`. Request latencies require
# `serve --metrics extensive`.
groups:
  - name: little-raft-values
    rules:
      - record: instance:etcd_wal_fsync_seconds:p99
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])))
      - record: instance:etcd_backend_commit_seconds:p99
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(etcd_disk_backend_commit_duration_seconds_bucket[5m])))
      # Only the leader measures round-trip times.
      - record: instance_to:etcd_round_trip_seconds:p99
        expr: histogram_quantile(0.99, sum by (job, instance, To, le) (rate(etcd_network_peer_round_trip_time_seconds_bucket[5m])))
      # Streaming RPCs are excluded, because they stay open for as long as the client is connected.
      - record: instance:grpc_unary_seconds:p99
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(grpc_server_handling_seconds_bucket{grpc_type="unary"}[5m])))

      - record: instance_method:grpc_calls:rate5m
        expr: sum by (job, instance, grpc_service, grpc_method) (rate(grpc_server_started_total[5m]))
      - record: instance:grpc_failures:ratio_rate5m
        expr: >-
          sum by (job, instance) (rate(grpc_server_handled_total{grpc_code=~"Unknown|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
          / sum by (job, instance) (rate(grpc_server_handled_total[5m]))
      - record: instance:etcd_client_bytes:rate5m
        expr: rate(etcd_network_client_grpc_sent_bytes_total[5m]) + rate(etcd_network_client_grpc_received_bytes_total[5m])
      - record: instance:etcd_peer_bytes:rate5m
        expr: >-
          sum by (job, instance) (rate(etcd_network_peer_sent_bytes_total[5m]))
          + sum by (job, instance) (rate(etcd_network_peer_received_bytes_total[5m]))
      - record: instance_to:etcd_peer_failures:rate5m
        expr: rate(etcd_network_peer_sent_failures_total[5m])

      # A member may have no target, such as a pod that is pending. If all are down, only `up` remains.
      - record: job:members:count
        expr: max by (job) (little_raft_members{job="little-raft"}) or count by (job) (up{job="little-raft"})
      - record: job:etcd_leader_changes:increase15m
        expr: max by (job) (increase(etcd_server_leader_changes_seen_total[15m]))
      - record: instance:etcd_proposals_pending:min5m
        expr: min_over_time(etcd_server_proposals_pending[5m])
      - record: instance:etcd_proposals_failed:rate5m
        expr: rate(etcd_server_proposals_failed_total[5m])
      - record: instance:etcd_unapplied:entries
        expr: etcd_server_proposals_committed_total - etcd_server_proposals_applied_total
      - record: instance:etcd_quota_used:ratio
        expr: etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes
      - record: instance:etcd_file_unused:ratio
        expr: 1 - etcd_mvcc_db_total_size_in_use_in_bytes / little_raft_store_file_size_bytes
      - record: instance:memory_bytes:max1h
        expr: max_over_time(process_resident_memory_bytes{job="little-raft"}[1h])

  - name: little-raft-alerts
    rules:
      - alert: LittleRaftNoQuorum
        expr: sum by (job) (up{job="little-raft"}) < floor(job:members:count / 2) + 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Quorum is lost (members up: {{ $value }}); the cluster cannot accept writes"
      - alert: LittleRaftMemberDown
        expr: >-
          up{job="little-raft"} == 0
          or job:members:count > count by (job) (up{job="little-raft"})
          or absent(up{job="little-raft"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ or $labels.instance "A member" }} is down; another failure may cause a loss of quorum'
      - alert: LittleRaftNoLeader
        expr: etcd_server_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no leader; check its log"
      - alert: LittleRaftFrequentLeaderChanges
        expr: job:etcd_leader_changes:increase15m >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} leader changes in 15 minutes; check disk latency, the network and CPU load"
      - alert: LittleRaftPeerUnreachable
        expr: instance_to:etcd_peer_failures:rate5m > 0 unless on (job) (sum by (job) (up{job="little-raft"}) < job:members:count)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $labels.To }}, although all members are up"
      - alert: LittleRaftSlowDisk
        expr: instance:etcd_wal_fsync_seconds:p99 > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "p99 WAL fsync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
      - alert: LittleRaftSlowNetwork
        expr: instance_to:etcd_round_trip_seconds:p99 > 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "p99 round-trip time from {{ $labels.instance }} to {{ $labels.To }} is {{ $value | humanizeDuration }}"
      - alert: LittleRaftSlowRequests
        expr: instance:grpc_unary_seconds:p99 > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "p99 request latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
      - alert: LittleRaftFailedRequests
        expr: instance:grpc_failures:ratio_rate5m > 0.05
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of requests to {{ $labels.instance }} are failing"
      - alert: LittleRaftFailedProposals
        expr: instance:etcd_proposals_failed:rate5m > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} proposals per second are failing on {{ $labels.instance }}"
      - alert: LittleRaftPendingProposals
        expr: instance:etcd_proposals_pending:min5m > 100
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "At least {{ $value }} proposals have been pending on {{ $labels.instance }} for 5 minutes"
      - alert: LittleRaftApplyLag
        expr: instance:etcd_unapplied:entries > 5000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} committed entries to apply, which delays reads"
      - alert: LittleRaftQuota
        expr: instance:etcd_quota_used:ratio > 0.8
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has used {{ $value | humanizePercentage }} of its storage quota; writes are rejected at 100%"
      # Most repairs finish between two scrapes, so the alert stays active for an hour.
      - alert: LittleRaftRepair
        expr: time() - little_raft_last_repair_timestamp_seconds < 3600 or little_raft_is_repairing == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} started a repair of lost or corrupt data; check its log and its disk"
      - alert: LittleRaftCertificateExpiring
        expr: (little_raft_certificate_expiry_timestamp_seconds - time()) / 86400 < 30
        labels: {severity: warning}
        annotations:
          summary: "A certificate in {{ $labels.file }} on {{ $labels.instance }} expires in {{ $value | humanize }} days"
