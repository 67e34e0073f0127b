# Unit tests for the alerts. Run with `promtool test rules rules_test.yml`.
rule_files: [rules.yml]
evaluation_interval: 1m
tests:
  - name: one member is down and unreachable
    interval: 1m
    input_series:
      - series: up{job="little-raft", instance="a"}
        values: 1x30
      - series: up{job="little-raft", instance="b"}
        values: 1x30
      - series: up{job="little-raft", instance="c"}
        values: 1x9 0x20
      - series: etcd_network_peer_sent_failures_total{job="little-raft", instance="a", To="3"}
        values: 0x9 0+60x20
    alert_rule_test:
      - alertname: LittleRaftMemberDown
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: little-raft, instance: c}
            exp_annotations:
              summary: "c is down; another failure may cause a loss of quorum"
      - alertname: LittleRaftNoQuorum
        eval_time: 25m
      - alertname: LittleRaftPeerUnreachable
        eval_time: 25m

  - name: two of three are down
    interval: 1m
    input_series:
      - series: up{job="little-raft", instance="a"}
        values: 1x30
      - series: up{job="little-raft", instance="b"}
        values: 0x30
      - series: up{job="little-raft", instance="c"}
        values: 0x30
    alert_rule_test:
      - alertname: LittleRaftNoQuorum
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: little-raft}
            exp_annotations:
              summary: "Quorum is lost (members up: 1); the cluster cannot accept writes"

  # Service discovery drops a pod that is pending, because it has no address.
  - name: two of three have no target
    interval: 1m
    input_series:
      - series: up{job="little-raft", instance="a"}
        values: 1x30
      - series: little_raft_members{job="little-raft", instance="a"}
        values: 3x30
      - series: etcd_network_peer_sent_failures_total{job="little-raft", instance="a", To="3"}
        values: 0+60x30
    alert_rule_test:
      - alertname: LittleRaftMemberDown
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: little-raft}
            exp_annotations:
              summary: "A member is down; another failure may cause a loss of quorum"
      - alertname: LittleRaftNoQuorum
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: critical, job: little-raft}
            exp_annotations:
              summary: "Quorum is lost (members up: 1); the cluster cannot accept writes"
      - alertname: LittleRaftPeerUnreachable
        eval_time: 25m

  - name: all members are up, but a link is down, a disk is slow and the quota is nearly used up
    interval: 1m
    input_series:
      - series: up{job="little-raft", instance="a"}
        values: 1x30
      - series: etcd_network_peer_sent_failures_total{job="little-raft", instance="a", To="3"}
        values: 0+60x30
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{job="little-raft", instance="a", le="0.256"}
        values: 0x30
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{job="little-raft", instance="a", le="0.512"}
        values: 0+100x30
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{job="little-raft", instance="a", le="+Inf"}
        values: 0+100x30
      - series: etcd_mvcc_db_total_size_in_bytes{job="little-raft", instance="a"}
        values: 90x30
      - series: etcd_server_quota_backend_bytes{job="little-raft", instance="a"}
        values: 100x30
    alert_rule_test:
      - alertname: LittleRaftPeerUnreachable
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: little-raft, instance: a, To: "3"}
            exp_annotations:
              summary: "a cannot reach 3, although all members are up"
      - alertname: LittleRaftSlowDisk
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: little-raft, instance: a}
            exp_annotations:
              summary: "p99 WAL fsync latency on a is 509.4ms"
      - alertname: LittleRaftQuota
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: critical, job: little-raft, instance: a}
            exp_annotations:
              summary: "a has used 90% of its storage quota; writes are rejected at 100%"

  - name: after two hours, one repair finishes between scrapes and another never finishes
    interval: 1m
    input_series:
      - series: little_raft_last_repair_timestamp_seconds{job="little-raft", instance="a"}
        values: 0x119 7200x80
      - series: little_raft_is_repairing{job="little-raft", instance="a"}
        values: 0x200
      - series: little_raft_last_repair_timestamp_seconds{job="little-raft", instance="b"}
        values: 0x119 7200x80
      - series: little_raft_is_repairing{job="little-raft", instance="b"}
        values: 0x119 1x80
    alert_rule_test:
      - alertname: LittleRaftRepair
        eval_time: 119m
      - alertname: LittleRaftRepair
        eval_time: 121m
        exp_alerts:
          - exp_labels: {severity: warning, job: little-raft, instance: a}
            exp_annotations:
              summary: "a started a repair of lost or corrupt data; check its log and its disk"
          - exp_labels: {severity: warning, job: little-raft, instance: b}
            exp_annotations:
              summary: "b started a repair of lost or corrupt data; check its log and its disk"
      - alertname: LittleRaftRepair
        eval_time: 181m
        exp_alerts:
          - exp_labels: {severity: warning, job: little-raft, instance: b}
            exp_annotations:
              summary: "b started a repair of lost or corrupt data; check its log and its disk"

  - name: certificates that expire in 29 and 31 days
    interval: 1m
    input_series:
      - series: little_raft_certificate_expiry_timestamp_seconds{job="little-raft", instance="a", file="a.pem"}
        values: 2505900x10
      - series: little_raft_certificate_expiry_timestamp_seconds{job="little-raft", instance="a", file="ca.pem"}
        values: 2678700x10
    alert_rule_test:
      - alertname: LittleRaftCertificateExpiring
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: little-raft, instance: a, file: a.pem}
            exp_annotations:
              summary: "A certificate in a.pem on a expires in 29 days"
