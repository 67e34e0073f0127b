# Prometheus alerting rules for hosts with groups. Scrape all hosts as one job.
groups:
  - name: little-raft-groups
    rules:
      - alert: LittleRaftGroupsWithoutLeader
        expr: little_raft_groups_without_leader > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} groups on {{ $labels.instance }} have no leader; run `littleraft-admin status`"
      # The second condition applies even if no host is left to report the others.
      - alert: LittleRaftHostDown
        expr: >-
          max by (job) (little_raft_hosts_down) > 0
          or min by (job) (up) == 0 and on (job) last_over_time(little_raft_groups_open[1d])
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A host of {{ $labels.job }} is down or partitioned; another failure may cause a loss of quorum"
      # The host starts a failed group again and again, so it may be running at any one scrape.
      - alert: LittleRaftGroupsNotRunning
        expr: max_over_time(little_raft_groups_stopped[2m]) > 0 or little_raft_groups_missing > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} groups do not run on {{ $labels.instance }}; run `littleraft-admin status`"
      - alert: LittleRaftGroupsWithoutRole
        expr: little_raft_groups_without_role > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not a voter in {{ $value }} groups; run `littleraft-admin status`"
      - alert: LittleRaftGroupsFailing
        expr: little_raft_groups_apply_paused > 0 or little_raft_groups_snapshot_failing > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} groups on {{ $labels.instance }} cannot apply a command or take a snapshot"
      - alert: LittleRaftGroupsDiverged
        expr: little_raft_groups_with_digest_mismatch > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} groups on {{ $labels.instance }} differ from another host's in their state or responses; check its log"
      # Most repairs finish between two scrapes, so the alert stays active for an hour.
      - alert: LittleRaftGroupsRepairing
        expr: >-
          little_raft_groups_repairing > 0
          or time() - little_raft_last_repair_timestamp_seconds < 3600 and little_raft_groups_open
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} started a repair of lost or corrupt data; check its log and its disk"
      - alert: LittleRaftHostSlowDisk
        expr: >-
          histogram_quantile(0.99, rate(little_raft_fsync_duration_seconds_bucket[5m])) > 0.1
          and on (job, instance) little_raft_groups_open
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "p99 fsync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
      - alert: LittleRaftHostFailedProposals
        expr: >-
          sum by (job, instance) (rate(little_raft_proposals_total{outcome="failed"}[5m]))
          / sum by (job, instance) (rate(little_raft_proposals_total[5m])) > 0.05
          and on (job, instance) little_raft_groups_open
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of proposals on {{ $labels.instance }} are failing"
      # Open connections survive the expiry, so the groups would fail only at the next restart.
      - alert: LittleRaftHostCertificateExpiring
        expr: >-
          little_raft_certificate_expiry_timestamp_seconds - time() < 30 * 86400
          and on (job, instance) little_raft_groups_open
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.name }} certificate of {{ $labels.instance }} expires within 30 days, or is unusable"
