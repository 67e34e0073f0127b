# Prometheus alerting rules for any service with an admin endpoint. Scrape each cluster as one job.
groups:
  - name: little-raft
    rules:
      - alert: LittleRaftNoLeader
        expr: little_raft_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no leader; run `littleraft-admin status`"
      - alert: LittleRaftSeveralLeaders
        expr: sum by (job) (little_raft_is_leader) > 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has several leaders; its replicas belong to different clusters"
      # `little_raft_term` selects the jobs of Little Raft services, whatever their names. The other
      # two conditions detect members that have no target, such as pods that are pending.
      - alert: LittleRaftMemberDown
        expr: >-
          (up == 0 and on (job) last_over_time(little_raft_term[1d]))
          or max by (job) (little_raft_members) > count by (job) (up)
          or (count by (job) (last_over_time(little_raft_members[1d])) unless on (job) up)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ or $labels.instance (print "A member of " $labels.job) }} is down; another failure may cause a loss of quorum
      - alert: LittleRaftMemberLagging
        expr: little_raft_committed_index < on (job) group_left max by (job) (little_raft_committed_index offset 5m)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lags by more than five minutes; check its log and that of the leader"
      - alert: LittleRaftNotVoter
        expr: little_raft_is_voter == 0 unless little_raft_is_read_replica == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not a voter; its /ready gives the reason"
      # Leadership transfers are excluded, because a rolling restart causes them.
      - alert: LittleRaftFrequentElections
        expr: sum by (job) (increase(little_raft_elections_total{cause!="transfer"}[15m])) > 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has frequent elections; check disk latency, the network and CPU load"
      - alert: LittleRaftSlowDisk
        expr: histogram_quantile(0.99, rate(little_raft_fsync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "p99 fsync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
      - alert: LittleRaftFailedProposals
        expr: >-
          sum by (job, instance) (rate(little_raft_proposals_total{outcome="failed"}[5m]))
          / sum by (job, instance) (rate(little_raft_proposals_total[5m])) > 0.05
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of proposals on {{ $labels.instance }} are failing"
      - alert: LittleRaftStateMachineFailing
        expr: little_raft_is_apply_paused == 1 or little_raft_is_snapshot_failing == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot apply a command or take a snapshot; check its log"
      - alert: LittleRaftDivergence
        expr: little_raft_has_digest_mismatch == 1
        labels: {severity: critical}
        annotations:
          summary: "The state or the responses of {{ $labels.instance }} differ from another member's; check its log"
      # Most repairs finish between two scrapes, so the alert stays active for an hour.
      - alert: LittleRaftRepair
        expr: time() - little_raft_last_repair_timestamp_seconds < 3600 or little_raft_is_repairing == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} started a repair of lost or corrupt data; check its log and its disk"
      # Open connections survive the expiry, so the cluster would fail only at the next restart.
      - alert: LittleRaftCertificateExpiring
        expr: little_raft_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.name }} certificate of {{ $labels.instance }} expires within 30 days, or is unusable"
