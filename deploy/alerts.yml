# Alerts for Prometheus. What to do about each stands in docs/operations.md under its name.
groups:
  - name: diwan
    rules:
      - alert: DiwanNodeDown
        expr: up{job="diwan"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
      - alert: DiwanNoLeader
        expr: max by (group) (diwan_raft_leading) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "nobody leads {{ $labels.group }}: it takes no writes"
      - alert: DiwanFollowerBehind
        expr: diwan_raft_peer_lag_entries > 10000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.peer }} is {{ $value }} entries behind in {{ $labels.group }}"
      - alert: DiwanDiskFull
        expr: diwan_wal_full == 1
        labels: { severity: critical }
        annotations:
          summary: "the disk of {{ $labels.instance }} is full: it refuses writes"
      - alert: DiwanContradiction
        expr: increase(diwan_raft_two_leaders_total[10m]) + increase(diwan_raft_committed_conflicts_total[10m]) + increase(diwan_raft_followers_lost_log_total[10m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "members of {{ $labels.group }} contradict each other"
      - alert: DiwanClusterConflict
        expr: max by (instance) (diwan_raft_cluster_conflict) == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} and another member belong to different clusters"
      - alert: DiwanClockWrong
        expr: diwan_clock_outvoted + diwan_clock_held > 0
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "the clock of {{ $labels.instance }} disagrees with the majority or has jumped"
      - alert: DiwanLogInFuture
        expr: diwan_clock_future_logs > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "logs on {{ $labels.instance }} hold a future time"
      - alert: DiwanStrangers
        expr: increase(diwan_node_untokened_total[10m]) + increase(diwan_node_hellos_refused_total[10m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is spoken to without the cluster's token"
      - alert: DiwanCertificateEnds
        expr: diwan_certificate_days_left < 14 or (diwan_console_certificate_end_seconds - time()) / 86400 < 14 or (diwan_security_certificate_end_seconds - time()) / 86400 < 14
        labels: { severity: warning }
        annotations:
          summary: "a certificate of {{ $labels.instance }} ends in {{ $value }} days"
      - alert: DiwanVersionHeldBack
        expr: diwan_raft_program_version > diwan_raft_version
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.group }} waits for a member that is not upgraded"
      - alert: DiwanTransactionsStuck
        expr: diwan_tx_stuck > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} distributed transactions wait for somebody"
      - alert: DiwanMessagesLost
        expr: increase(diwan_mq_lost_total[10m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "messages went that a group had not consumed, for want of disk"
      - alert: DiwanArchiveLost
        expr: increase(diwan_archive_lost_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} could not write down what has ended"
      - alert: DiwanTracesRefused
        expr: increase(diwan_observe_spans_dropped_total{reason!="invalid"}[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses spans: {{ $labels.reason }}"
