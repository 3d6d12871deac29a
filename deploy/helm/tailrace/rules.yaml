# Recording and alert rules for Prometheus. docs/reference/runbook.md has an entry for each alert.
# Edit this file in deploy/helm/tailrace/. "npm run generate" copies it to deploy/observability/.
#
# - The nodes of one cluster are the targets that share the labels "job" and, if there is one, "namespace".
# - One cause fires one alert: each "unless" suppresses a symptom while another alert reports its cause.
# - Rules of a group are evaluated in order, so the alerts see the values recorded in the same evaluation.
groups:
  - name: tailrace
    rules:
      # Nodes that most of the scraped nodes report as missing. An isolated node reports all others as missing, but is
      # outvoted.
      - record: tailrace:node_missing
        expr: |-
          count by (job, namespace, node) (tailrace_node_state{state=~"dead|stopped"})
            > on (job, namespace) group_left () count by (job, namespace) (tailrace_node_info) / 2
      # Ignores reports from isolated nodes. While no node is missing, at least half of the nodes must report leaderless
      # streams, because a follower that can't store batches reports no leader even if there is one.
      - record: tailrace:groups_leaderless:max
        expr: |-
          max by (job, namespace) (
            tailrace_groups_leaderless
              unless on (job, namespace, instance) (tailrace_node_info and on (job, namespace, node) tailrace:node_missing)
          ) and on (job, namespace) (
            tailrace:node_missing or avg by (job, namespace) (tailrace_groups_leaderless > bool 0) >= 0.5
          )
          or 0 * max by (job, namespace) (tailrace_groups_leaderless)
      # The share of missed heartbeats per follower, excluding missing nodes.
      - record: tailrace:heartbeats_missed:ratio_rate5m
        expr: |-
          sum by (job, namespace, node) (rate(tailrace_beats_missed_total[5m]))
            / (
              sum by (job, namespace, node) (rate(tailrace_beats_missed_total[5m]))
                + (
                  sum by (job, namespace, node) (rate(tailrace_session_round_trip_seconds_count[5m]))
                    or 0 * sum by (job, namespace, node) (tailrace_beats_missed_total)
                ) > 0
            )
            unless on (job, namespace, node) tailrace:node_missing
      - record: tailrace:calls:rate5m
        expr: sum by (job, namespace, instance, rpc, code) (rate(tailrace_calls_total[5m]))
      # The share of calls that failed because of the node or its limits, not because of the request.
      - record: tailrace:call_errors:ratio_rate5m
        expr: |-
          (
            sum by (job, namespace, instance) (tailrace:calls:rate5m{code=~"internal|unknown|unavailable|data_loss|deadline_exceeded|resource_exhausted"})
              or 0 * sum by (job, namespace, instance) (tailrace:calls:rate5m)
          ) / (sum by (job, namespace, instance) (tailrace:calls:rate5m) > 0)
      - record: tailrace:call_seconds:p99_rate5m
        expr: histogram_quantile(0.99, sum by (job, namespace, instance, rpc, le) (rate(tailrace_call_seconds_bucket[5m])))
      # The free-space reserve counts as used, so appends are rejected when this ratio reaches 1.
      - record: tailrace:disk_used:ratio
        expr: 1 - tailrace_disk_available_bytes / (tailrace_disk_size_bytes > 0)
      # Other programs export the process_* metrics too, so "and" selects the tailrace nodes.
      - record: tailrace:open_files:ratio
        expr: process_open_fds / process_max_fds and on (job, namespace, instance) tailrace_streams_max
      - record: tailrace:memory:ratio
        expr: process_resident_memory_bytes / tailrace_memory_limit_bytes
      # Usage of the node's connection limit or of the per-client limit, whichever ratio is higher.
      - record: tailrace:connections:ratio
        expr: |-
          tailrace_busiest_client_connections / (tailrace_client_connections_max > 0) > tailrace_connections / tailrace_connections_max
            or tailrace_connections / tailrace_connections_max

      - alert: TailraceNoLeader
        expr: tailrace:groups_leaderless:max > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Streams have no leader"
          runbook: docs/reference/runbook.md#tailracenoleader

      - alert: TailraceNodeDown
        expr: |-
          tailrace:node_missing
            unless on (job, namespace, node) tailrace_node_state{state="stopped"}
            unless on (job, namespace) tailrace:groups_leaderless:max > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} has crashed or is cut off"
          runbook: docs/reference/runbook.md#tailracenodedown

      - alert: TailraceNodeStopped
        expr: |-
          tailrace:node_missing
            and on (job, namespace, node) tailrace_node_state{state="stopped"}
            unless on (job, namespace) tailrace:groups_leaderless:max > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} was stopped and has not come back"
          runbook: docs/reference/runbook.md#tailracenodestopped

      - alert: TailraceScrapeFails
        expr: |-
          up == 0
            and on (job, namespace, instance) last_over_time(tailrace_streams_max[7d])
            unless on (job, namespace) tailrace:node_missing
            unless on (job, namespace) tailrace:groups_leaderless:max > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} returns no metrics"
          runbook: docs/reference/runbook.md#tailracescrapefails

      # Service discovery drops the target of a node that is gone, and a new pod or machine may have another "instance".
      # The longer delay lets TailraceScrapeFails fire first, if that alert applies.
      - alert: TailraceNoMetrics
        expr: |-
          count by (job, namespace) (last_over_time(tailrace_streams_max[7d]))
            unless on (job, namespace) tailrace_streams_max
            unless on (job, namespace) ALERTS{alertname="TailraceScrapeFails", alertstate="firing"}
        for: 6m
        labels: { severity: critical }
        annotations:
          summary: "No node of the job {{ $labels.job }} returns metrics"
          runbook: docs/reference/runbook.md#tailracenometrics

      - alert: TailraceSeedsInOtherCluster
        expr: max by (job, namespace) (tailrace_seeds_in_other_clusters) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Nodes that should form one cluster belong to different clusters"
          runbook: docs/reference/runbook.md#tailraceseedsinothercluster

      # The leader of the catalogue adds voters, so its setting counts.
      - alert: TailraceTooFewVoters
        expr: |-
          max by (job, namespace) (
            tailrace_voters < tailrace_voters_wanted
              and on (job, namespace, instance) tailrace_group_role{stream="_meta", role="leader"} == 1
          )
            unless on (job, namespace) tailrace_seeds_in_other_clusters > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The cluster has fewer voters than --voters-wanted: {{ $value }}"
          runbook: docs/reference/runbook.md#tailracetoofewvoters

      - alert: TailraceTooFewReplicas
        expr: |-
          sum by (job, namespace) (tailrace_streams_under_replicated) > 0
            unless on (job, namespace) tailrace:node_missing
            unless on (job, namespace) tailrace:groups_leaderless:max > 0
            unless on (job, namespace) tailrace_disk_full == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Streams have fewer replicas than they should: {{ $value }}"
          runbook: docs/reference/runbook.md#tailracetoofewreplicas

      - alert: TailraceFollowerLags
        expr: |-
          (
            max by (job, namespace, node) (tailrace_follower_commit_lag_batches_max) > 10000
              or max by (job, namespace, node) (tailrace_node_info and on (job, namespace, instance) tailrace_groups_leaderless > 0)
          )
            unless on (job, namespace) tailrace:groups_leaderless:max > 0
            unless on (job, namespace, node) tailrace:node_missing
            unless on (job, namespace, node) tailrace:heartbeats_missed:ratio_rate5m > 0.5
            unless on (job, namespace, node) (tailrace_node_info and on (job, namespace, instance) tailrace_disk_full == 1)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} is far behind the leader of a stream, or does not follow it"
          runbook: docs/reference/runbook.md#tailracefollowerlags

      - alert: TailraceHeartbeatsMissed
        expr: tailrace:heartbeats_missed:ratio_rate5m > 0.5
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} answers {{ $value | humanizePercentage }} of its heartbeats late"
          runbook: docs/reference/runbook.md#tailraceheartbeatsmissed

      - alert: TailraceLeadersChangeOften
        expr: |-
          sum by (job, namespace) (increase(tailrace_reelections_total[5m])) > 0
            unless on (job, namespace) ALERTS{alertname="TailraceHeartbeatsMissed", alertstate="firing"}
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Leaders have kept changing for half an hour"
          runbook: docs/reference/runbook.md#tailraceleaderschangeoften

      # A node may find corruption at startup, before the first scrape. Then Prometheus never sees the counter increase.
      - alert: TailraceCorruption
        expr: |-
          tailrace_logs_corrupt > 0
            or tailrace_journal_corrupt > 0
            or increase(tailrace_scrub_corruptions_total[1h]) > 0
            or (tailrace_scrub_corruptions_total > 0 unless tailrace_scrub_corruptions_total offset 1h)
            or increase(tailrace_replicas_repaired_total[1h]) > 0
            or increase(tailrace_replicas_renewed_total[1h]) > 0
            or (tailrace_replicas_repaired_total > 0 unless tailrace_replicas_repaired_total offset 1h)
            or (tailrace_replicas_renewed_total > 0 unless tailrace_replicas_renewed_total offset 1h)
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has found corrupt data"
          runbook: docs/reference/runbook.md#tailracecorruption

      - alert: TailraceDiskAlmostFull
        expr: |-
          tailrace:disk_used:ratio > 0.85
            unless on (job, namespace, instance) tailrace_disk_full == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is {{ $value | humanizePercentage }} full"
          runbook: docs/reference/runbook.md#tailracediskalmostfull

      - alert: TailraceDiskFull
        expr: |-
          tailrace_disk_full == 1
            unless on (job, namespace, instance) tailrace:open_files:ratio > 0.8
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} rejects appends: its disk is full"
          runbook: docs/reference/runbook.md#tailracediskfull

      - alert: TailraceStorageLimitClose
        expr: tailrace_stored_bytes / (tailrace_stored_max_bytes > 0) > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} holds {{ $value | humanizePercentage }} of stored_max_bytes"
          runbook: docs/reference/runbook.md#tailracestoragelimitclose

      - alert: TailraceStreamLimitClose
        expr: max by (job, namespace) (tailrace_streams / tailrace_streams_max) > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The number of streams is at {{ $value | humanizePercentage }} of streams_max"
          runbook: docs/reference/runbook.md#tailracestreamlimitclose

      - alert: TailraceOpenFilesLimitClose
        expr: tailrace:open_files:ratio > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors"
          runbook: docs/reference/runbook.md#tailraceopenfileslimitclose

      - alert: TailraceConnectionLimitClose
        expr: |-
          tailrace:connections:ratio > 0.8
            unless on (job, namespace, instance) tailrace:open_files:ratio > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is at {{ $value | humanizePercentage }} of a connection limit"
          runbook: docs/reference/runbook.md#tailraceconnectionlimitclose

      - alert: TailraceMemoryLimitClose
        expr: tailrace:memory:ratio > 0.85
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit"
          runbook: docs/reference/runbook.md#tailracememorylimitclose

      - alert: TailraceCertificateExpires
        expr: tailrace_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The certificate {{ $labels.certificate }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          runbook: docs/reference/runbook.md#tailracecertificateexpires

      - alert: TailraceKeySetUnreadable
        expr: tailrace_jwt_key_set_failing == 1
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot read the key set of --jwt-keys"
          runbook: docs/reference/runbook.md#tailracekeysetunreadable

      - alert: TailraceExposed
        expr: tailrace_exposures > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is open to everybody who can reach it"
          runbook: docs/reference/runbook.md#tailraceexposed

      # A busy subscription always has some records to retry, so retries count only while nothing is delivered. "max by"
      # keeps the alert pending when the state or the sending node changes.
      - alert: TailraceSubscriptionFails
        expr: |-
          max by (job, namespace, subscription) (
            tailrace_subscription_state{state=~"backing_off|blocked|halted"}
              or (
                tailrace_subscription_state{state="retrying"}
                  unless on (job, namespace, subscription) rate(tailrace_subscription_delivered_records_total[5m]) > 0
              )
          )
            unless on (job, namespace) tailrace:groups_leaderless:max > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Subscription {{ $labels.subscription }} cannot deliver its records"
          runbook: docs/reference/runbook.md#tailracesubscriptionfails

      # The count may have grown while no node reported it, so this compares with the last value from before the gap.
      - alert: TailraceSubscriptionMissedRecords
        expr: |-
          max by (job, namespace, subscription) (tailrace_subscription_deleted_records)
            - (
              max by (job, namespace, subscription) (tailrace_subscription_deleted_records offset 1h)
                or max by (job, namespace, subscription) (last_over_time(tailrace_subscription_deleted_records[1d] offset 1h))
                or 0 * max by (job, namespace, subscription) (tailrace_subscription_deleted_records)
            )
            > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} records were deleted before subscription {{ $labels.subscription }} delivered them (a possible loss of unknown size counts as one)"
          runbook: docs/reference/runbook.md#tailracesubscriptionmissedrecords

      # "max by" keeps the alert pending when the streams get other leaders.
      - alert: TailraceArchiveLags
        expr: |-
          max by (job, namespace) (tailrace_archive_lag_seconds) > 300
            unless on (job, namespace) tailrace:groups_leaderless:max > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A stream has waited {{ $value | humanizeDuration }} for the archive, and the disks are filling up"
          runbook: docs/reference/runbook.md#tailracearchivelags

      - alert: TailraceArchiveObjectBad
        expr: sum by (job, namespace) (increase(tailrace_archive_bad_objects_total[30m])) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "An object in the archive is missing or corrupt"
          runbook: docs/reference/runbook.md#tailracearchiveobjectbad

      - alert: TailraceRetentionPaused
        expr: max by (job, namespace) (tailrace_streams_retention_paused) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Retention and expiry are paused for {{ $value }} streams after a repair, a restore or a recovery"
          runbook: docs/reference/runbook.md#tailraceretentionpaused

      # The time comes from "tailrace backup --metrics-file", or from kube-state-metrics for the chart's CronJob, which is
      # named after the pods. A CronJob that has never succeeded counts from its creation.
      - alert: TailraceBackupOld
        expr: |-
          time() - (
            tailrace_backup_last_success_timestamp_seconds
              or max by (namespace, cronjob) (kube_cronjob_status_last_successful_time or on (namespace, cronjob) kube_cronjob_created)
                and on (namespace, cronjob) label_replace(tailrace_streams_max, "cronjob", "$1-backup", "pod", "(.+)-[0-9]+")
          ) > 29 * 3600
        for: 60m
        labels: { severity: warning }
        annotations:
          summary: "The backup job {{ or $labels.cronjob $labels.place }} has not succeeded recently"
          runbook: docs/reference/runbook.md#tailracebackupold
