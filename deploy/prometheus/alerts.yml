# Prometheus alert rules for Coterie. docs/operate/monitoring.md shows how to load them.
#
# The rules treat each `job` label as one cluster. CoterieTargetDown expects "coterie" in the job's name.
# Each `runbook` is a section of the manual. After a change, run `promtool test rules alerts.test.yml`.
groups:
  - name: coterie
    rules:
      # The range keeps the alert firing when no seed can be scraped.
      - alert: CoterieNoLeader
        expr: |
          count by (job) (last_over_time(coterie_led[1h]))
          unless max by (job) (coterie_led) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The seeds of {{ $labels.job }} have no leader, so no join, leave or death is committed."
          runbook: docs/operate/alerts.md#coterienoleader

      - alert: CoterieSeedUnavailable
        expr: max by (job) (coterie_seeds) - max by (job) (coterie_seeds_available) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} of the seeds of {{ $labels.job }} cannot vote."
          runbook: docs/operate/alerts.md#coterieseedunavailable

      - alert: CoterieTargetDown
        expr: up{job=~".*coterie.*"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."
          runbook: docs/operate/alerts.md#coterietargetdown

      # Without a leader no node is ready, and CoterieNoLeader reports that once.
      - alert: CoterieNodeNotReady
        expr: |
          coterie_ready == 0
          unless on (job) max by (job) (coterie_led) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not ready."
          runbook: docs/operate/alerts.md#coterienodenotready

      # Every seed warns of an unavailable seed, and CoterieSeedUnavailable reports that once.
      - alert: CoterieHealthWarning
        expr: |
          coterie_health_warnings > 0 and coterie_ready == 1
          unless on (job) max by (job) (coterie_seeds) > max by (job) (coterie_seeds_available)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} health warnings."
          runbook: docs/operate/alerts.md#coteriehealthwarning

      # At least three deaths, and more than a tenth of the members. Every node counts each death, hence max.
      - alert: CoterieManyDeaths
        expr: |
          round(max by (job) (increase(coterie_members_died_total[10m]))) >= 3
          > 0.1 * max by (job) (max_over_time(coterie_members[10m]))
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} members of {{ $labels.job }} died within 10 minutes."
          runbook: docs/operate/alerts.md#coteriemanydeaths

      - alert: CoterieRunningMemberRemoved
        expr: increase(coterie_own_removals_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "The seeds removed {{ $labels.instance }} although it was running."
          runbook: docs/operate/alerts.md#coterierunningmemberremoved

      # A rolling restart of five seeds needs at most five elections.
      - alert: CoterieFrequentElections
        expr: changes(max by (job) (coterie_term)[15m:30s]) > 5
        labels:
          severity: warning
        annotations:
          summary: "The Raft term of {{ $labels.job }} changed {{ $value }} times within 15 minutes."
          runbook: docs/operate/alerts.md#coteriefrequentelections

      # The offset hides the differences between scrapes of a cluster that keeps changing.
      - alert: CoterieViewStale
        expr: |
          coterie_epoch < on (job) group_left () max by (job) (coterie_epoch offset 2m)
          and coterie_ready == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The view of {{ $labels.instance }} is more than 2 minutes behind that of other nodes."
          runbook: docs/operate/alerts.md#coterieviewstale

      - alert: CoterieSlowDisk
        expr: histogram_quantile(0.99, rate(coterie_log_write_seconds_bucket[5m])) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Durable writes of {{ $labels.instance }} take more than 250 ms."
          runbook: docs/operate/alerts.md#coterieslowdisk

      - alert: CoterieNodeOverloaded
        expr: coterie_health_score > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has the health score {{ $value }}, so it detects failures later."
          runbook: docs/operate/alerts.md#coterienodeoverloaded

      # A seed that is cut off keeps its last counts, so only ready seeds count.
      - alert: CoterieServiceUnavailable
        expr: |
          max by (job, service) (coterie_service_instances_available and on (job, instance) coterie_ready == 1) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The service {{ $labels.service }} of {{ $labels.job }} has no available instance."
          runbook: docs/operate/alerts.md#coterieserviceunavailable

      # A lease needs the grants of a majority. Without a quorum, CoterieNoLeader reports the cause once.
      # A seed that is cut off keeps the series of elections that have ended, so a ready seed must have the series too.
      - alert: CoterieElectionBlocked
        expr: |
          avg by (job, election) (coterie_election_leader_active) <= 0.5
          and on (job, election) (coterie_election_leader_active and on (job, instance) coterie_ready == 1)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The election {{ $labels.election }} of {{ $labels.job }} has no acting leader."
          runbook: docs/operate/alerts.md#coterieelectionblocked

      # A seed before 0.5.0 exports only the shards without an owner.
      - alert: CoterieShardsUnowned
        expr: |
          min by (job, group) (
            (coterie_shard_group_shards_unserved or coterie_shard_group_shards_unowned)
            and on (job, instance) coterie_ready == 1
          ) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} shards of the group {{ $labels.group }} of {{ $labels.job }} have no working owner."
          runbook: docs/operate/alerts.md#coterieshardsunowned

      # After 30 s the owner also raises a health warning.
      - alert: CoterieShardReleaseHangs
        expr: |
          min by (job, group) (coterie_shard_group_oldest_release_seconds and on (job, instance) coterie_ready == 1) >= 30
        labels:
          severity: warning
        annotations:
          summary: "A release in the shard group {{ $labels.group }} of {{ $labels.job }} has waited for {{ $value }} s."
          runbook: docs/operate/alerts.md#coterieshardreleasehangs

      # A candidate declines nothing while it tries its shards again, so the range bridges each attempt.
      - alert: CoterieShardCandidateFailing
        expr: |
          min by (job, group) (
            max_over_time(coterie_shard_group_candidates_failing[2m]) and on (job, instance) coterie_ready == 1
          ) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The work of {{ $value }} candidates in the shard group {{ $labels.group }} of {{ $labels.job }} is failing."
          runbook: docs/operate/alerts.md#coterieshardcandidatefailing

      # After a crash, a member is unreachable only until its lease and its pause tolerance end.
      - alert: CoterieMemberUnreachable
        expr: min by (job) (coterie_members_unreachable and on (job, instance) coterie_ready == 1) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} members of {{ $labels.job }} are unreachable, and their removal waits for their leases or pause tolerances."
          runbook: docs/operate/alerts.md#coteriememberunreachable

      # The latest expiry of each name and kind counts, so a replacement ends the alert. Members can keep an expired token for
      # ever, so the alert also ends a day after the expiry. A token without a signer is unusable, and replaces none.
      - alert: CoterieTokenExpiring
        expr: |
          max by (job, name, rights) (
            (coterie_token_expiry_timestamp_seconds unless coterie_token_signer_valid == 0)
            and on (job, instance) coterie_ready == 1
          )
          - time() < 7 * 86400 > -86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The token {{ $labels.name }} of {{ $labels.job }} is in use, and expires within 7 days or has expired."
          runbook: docs/operate/alerts.md#coterietokenexpiring

      - alert: CoterieTokenWithoutSigner
        expr: max by (job, name, rights) (coterie_token_signer_valid and on (job, instance) coterie_ready == 1) == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The token {{ $labels.name }} of {{ $labels.job }} is in use, and no seed has the key that signed it."
          runbook: docs/operate/alerts.md#coterietokenwithoutsigner

      - alert: CoterieCertificateExpiring
        expr: (coterie_certificate_expiry_timestamp_seconds > 0) - time() < 7 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The HTTPS certificate of {{ $labels.instance }} expires within 7 days or has expired."
          runbook: docs/operate/alerts.md#coteriecertificateexpiring

      # The other kinds of problem have their own rules above.
      - alert: CoterieProblem
        expr: |
          max by (job, kind) (
            coterie_problems{kind=~"backups_stopped|instances_lost|joins_failing|member_not_ready|member_restarting|member_warning|members_lost|no_fault_tolerance|settings_differ"}
            and on (job, instance) coterie_ready == 1
          ) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has a problem of the kind {{ $labels.kind }}. Run coterie doctor."
          runbook: docs/operate/alerts.md#coterieproblem
