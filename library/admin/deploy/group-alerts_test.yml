# Unit tests for the alerts. Run with `promtool test rules group-alerts_test.yml`.
rule_files: [group-alerts.yml]
evaluation_interval: 1m
tests:
  - name: each fault fires its alert, and a healthy host fires none
    interval: 1m
    input_series:
      - {series: 'little_raft_groups_open{job="a", instance="ok"}', values: 9x60}
      - {series: 'little_raft_groups_without_leader{job="a", instance="ok"}', values: 0x60}
      - {series: 'little_raft_hosts_down{job="a", instance="ok"}', values: 0x60}
      - {series: 'little_raft_groups_stopped{job="a", instance="ok"}', values: 0x60}
      - {series: 'little_raft_groups_apply_paused{job="a", instance="ok"}', values: 0x60}
      - {series: 'little_raft_groups_with_digest_mismatch{job="a", instance="ok"}', values: 0x60}
      - {series: 'little_raft_groups_repairing{job="a", instance="ok"}', values: 0x60}
      - {series: 'little_raft_groups_open{job="b", instance="bad"}', values: 9x60}
      - {series: 'little_raft_groups_without_leader{job="b", instance="bad"}', values: 1x60}
      - {series: 'little_raft_hosts_down{job="b", instance="bad"}', values: 1x60}
      - {series: 'little_raft_groups_stopped{job="b", instance="bad"}', values: 1x60}
      - {series: 'little_raft_groups_apply_paused{job="b", instance="bad"}', values: 1x60}
      - {series: 'little_raft_groups_with_digest_mismatch{job="b", instance="bad"}', values: 1x60}
      - {series: 'little_raft_groups_repairing{job="b", instance="bad"}', values: 1x60}
      - {series: 'little_raft_fsync_duration_seconds_bucket{job="b", instance="bad", le="0.1024"}', values: 0x60}
      - {series: 'little_raft_fsync_duration_seconds_bucket{job="b", instance="bad", le="+Inf"}', values: 0+9x60}
      - {series: 'little_raft_proposals_total{job="b", instance="bad", outcome="succeeded"}', values: 0+9x60}
      - {series: 'little_raft_proposals_total{job="b", instance="bad", outcome="failed"}', values: 0+1x60}
      - {series: 'little_raft_groups_without_role{job="b", instance="bad"}', values: 1x60}
      - {series: 'little_raft_certificate_expiry_timestamp_seconds{job="b", instance="bad"}', values: 86400x60}
      - {series: 'little_raft_groups_open{job="c", instance="repaired"}', values: 9x60}
      - {series: 'little_raft_last_repair_timestamp_seconds{job="c", instance="repaired"}', values: 0x9 600x50}
      - {series: 'little_raft_groups_open{job="d", instance="down"}', values: 9x9}
      - {series: 'up{job="d", instance="down"}', values: 1x9 0x50}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="LittleRaftGroupsWithoutLeader", job="b"}', value: 1}
          - {labels: '{alertname="LittleRaftHostDown", job="b"}', value: 1}
          - {labels: '{alertname="LittleRaftGroupsNotRunning", job="b"}', value: 1}
          - {labels: '{alertname="LittleRaftGroupsFailing", job="b"}', value: 1}
          - {labels: '{alertname="LittleRaftGroupsDiverged", job="b"}', value: 1}
          - {labels: '{alertname="LittleRaftGroupsRepairing", job="b"}', value: 1}
          - {labels: '{alertname="LittleRaftHostSlowDisk", job="b"}', value: 1}
          - {labels: '{alertname="LittleRaftHostFailedProposals", job="b"}', value: 1}
          - {labels: '{alertname="LittleRaftGroupsWithoutRole", job="b"}', value: 1}
          - {labels: '{alertname="LittleRaftHostCertificateExpiring", job="b"}', value: 1}
          - {labels: '{alertname="LittleRaftGroupsRepairing", job="c"}', value: 1}
          - {labels: '{alertname="LittleRaftHostDown", job="d"}', value: 1}
