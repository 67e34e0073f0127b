# Unit tests for the alerts. Run with `promtool test rules alerts_test.yml`.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: each fault fires its alert, and a healthy member fires none
    interval: 1m
    input_series:
      - {series: 'up{job="a", instance="ok"}', values: 1x120}
      - {series: 'little_raft_has_leader{job="a", instance="ok"}', values: 1x120}
      - {series: 'little_raft_is_leader{job="a", instance="ok"}', values: 1x120}
      - {series: 'little_raft_is_voter{job="a", instance="ok"}', values: 1x120}
      - {series: 'little_raft_elections_total{job="a", instance="ok", cause="transfer"}', values: 0+1x120}
      - {series: 'little_raft_proposals_total{job="a", instance="ok", outcome="succeeded"}', values: 0+99x120}
      - {series: 'little_raft_proposals_total{job="a", instance="ok", outcome="failed"}', values: 0+1x120}
      - {series: 'little_raft_last_repair_timestamp_seconds{job="a", instance="ok"}', values: 0x120}
      - {series: 'little_raft_certificate_expiry_timestamp_seconds{job="a", instance="ok"}', values: 2678400x120}
      - {series: 'little_raft_is_voter{job="a", instance="reader"}', values: 0x120}
      - {series: 'little_raft_is_read_replica{job="a", instance="reader"}', values: 1x120}
      - {series: 'up{job="unrelated", instance="down"}', values: 0x120}

      - {series: 'up{job="b", instance="down"}', values: 1x9 0x110}
      - {series: 'little_raft_term{job="b", instance="down"}', values: 1x9 stale}
      - {series: 'little_raft_has_leader{job="b", instance="bad"}', values: 0x120}
      - {series: 'little_raft_is_leader{job="b", instance="one"}', values: 1x120}
      - {series: 'little_raft_is_leader{job="b", instance="two"}', values: 1x120}
      - {series: 'little_raft_is_voter{job="b", instance="bad"}', values: 0x120}
      - {series: 'little_raft_is_read_replica{job="b", instance="bad"}', values: 0x120}
      - {series: 'little_raft_certificate_expiry_timestamp_seconds{job="b", instance="bad"}', values: 2505600x120}
      - {series: 'little_raft_certificate_expiry_timestamp_seconds{job="b", instance="unreadable"}', values: 0x120}
      - {series: 'little_raft_elections_total{job="b", instance="bad", cause="timeout"}', values: 0+1x120}
      - {series: 'little_raft_fsync_duration_seconds_bucket{job="b", instance="bad", le="0.1024"}', values: 0x120}
      - {series: 'little_raft_fsync_duration_seconds_bucket{job="b", instance="bad", le="+Inf"}', values: 0+9x120}
      - {series: 'little_raft_proposals_total{job="b", instance="bad", outcome="succeeded"}', values: 0+9x120}
      - {series: 'little_raft_proposals_total{job="b", instance="bad", outcome="failed"}', values: 0+1x120}
      - {series: 'little_raft_is_apply_paused{job="b", instance="bad"}', values: 1x120}
      - {series: 'little_raft_is_snapshot_failing{job="b", instance="full"}', values: 1x120}
      - {series: 'little_raft_has_digest_mismatch{job="b", instance="bad"}', values: 1x120}
      - {series: 'little_raft_last_repair_timestamp_seconds{job="b", instance="bad"}', values: 0x99 6000x20}
    promql_expr_test:
      - expr: count by (alertname, job, instance) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="LittleRaftNoLeader", job="b", instance="bad"}', value: 1}
          - {labels: '{alertname="LittleRaftSeveralLeaders", job="b"}', value: 1}
          - {labels: '{alertname="LittleRaftMemberDown", job="b", instance="down"}', value: 1}
          - {labels: '{alertname="LittleRaftNotVoter", job="b", instance="bad"}', value: 1}
          - {labels: '{alertname="LittleRaftFrequentElections", job="b"}', value: 1}
          - {labels: '{alertname="LittleRaftSlowDisk", job="b", instance="bad"}', value: 1}
          - {labels: '{alertname="LittleRaftFailedProposals", job="b", instance="bad"}', value: 1}
          - {labels: '{alertname="LittleRaftStateMachineFailing", job="b", instance="bad"}', value: 1}
          - {labels: '{alertname="LittleRaftStateMachineFailing", job="b", instance="full"}', value: 1}
          - {labels: '{alertname="LittleRaftDivergence", job="b", instance="bad"}', value: 1}
          - {labels: '{alertname="LittleRaftRepair", job="b", instance="bad"}', value: 1}
          - {labels: '{alertname="LittleRaftCertificateExpiring", job="b", instance="bad"}', value: 1}
          - {labels: '{alertname="LittleRaftCertificateExpiring", job="b", instance="unreadable"}', value: 1}

  # Service discovery drops a pod that is pending, because it has no address.
  - name: a member without a target is down, and a removed one is not
    interval: 1m
    input_series:
      - {series: 'up{job="pending", instance="one"}', values: 1x30}
      - {series: 'little_raft_members{job="pending", instance="one"}', values: 2x30}
      - {series: 'up{job="all-pending", instance="one"}', values: 1x9 stale}
      - {series: 'little_raft_members{job="all-pending", instance="one"}', values: 1x9 stale}
      - {series: 'up{job="shrunk", instance="one"}', values: 1x30}
      - {series: 'little_raft_members{job="shrunk", instance="one"}', values: 2x9 1x20}
      - {series: 'up{job="shrunk", instance="two"}', values: 1x9 stale}
      - {series: 'little_raft_members{job="shrunk", instance="two"}', values: 2x9 stale}
    alert_rule_test:
      - alertname: LittleRaftMemberDown
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: pending}
            exp_annotations: {summary: A member of pending is down; another failure may cause a loss of quorum}
          - exp_labels: {severity: warning, job: all-pending}
            exp_annotations: {summary: A member of all-pending is down; another failure may cause a loss of quorum}

  - name: a follower that cannot catch up is named, and one that is slightly behind is not
    interval: 1m
    input_series:
      - {series: 'little_raft_committed_index{job="a", instance="leader"}', values: 1000+1000x30}
      - {series: 'little_raft_committed_index{job="a", instance="close"}', values: 0+1000x30}
      - {series: 'little_raft_committed_index{job="a", instance="lagging"}', values: 0+10x30}
    promql_expr_test:
      - expr: count by (alertname, severity, instance) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="LittleRaftMemberLagging", severity="warning", instance="lagging"}', value: 1}
