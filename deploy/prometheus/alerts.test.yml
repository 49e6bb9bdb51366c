# Tests of alerts.yml. Run them with `promtool test rules alerts.test.yml`.
#
# Each check lists all alerts that fire at that time, so it also shows that the other rules are quiet.
rule_files:
  - alerts.yml
evaluation_interval: 30s
tests:
  - name: a short election is quiet, and a lost quorum raises one alert
    interval: 1m
    input_series:
      - series: 'coterie_led{job="coterie", instance="s1"}'
        values: 1 0 1 1 1 0x20
      - series: 'coterie_ready{job="coterie", instance="s1"}'
        values: 1 0 1 1 1 0x20
      - series: 'coterie_ready{job="coterie", instance="p1"}'
        values: 1 0 1 1 1 0x20
      - series: 'coterie_health_warnings{job="coterie", instance="s1"}'
        values: 0x4 1x20
      - series: 'coterie_led{job="coterie-other", instance="s9"}'
        values: 1x25
    promql_expr_test:
      - expr: &firing count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - labels: '{alertname="CoterieNoLeader"}'
            value: 1

  - name: all seeds disappear
    interval: 1m
    input_series:
      - series: 'coterie_led{job="coterie", instance="s1"}'
        values: 1x4 stale
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - labels: '{alertname="CoterieNoLeader"}'
            value: 1

  - name: a restart of a seed is quiet, and a lasting outage is not
    interval: 1m
    input_series:
      - series: 'coterie_seeds{job="coterie", instance="s1"}'
        values: 3x30
      - series: 'coterie_seeds_available{job="coterie", instance="s1"}'
        values: 3 2 2 3 3 2x25
      - series: 'coterie_health_warnings{job="coterie", instance="s1"}'
        values: 0 1 1 0 0 1x25
      - series: 'coterie_ready{job="coterie", instance="s1"}'
        values: 1x30
      - series: 'up{job="coterie", instance="s2"}'
        values: 1 0 0 1 1 0x25
      - series: 'up{job="postgres", instance="db"}'
        values: 0x30
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples: []
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CoterieSeedUnavailable"}'
            value: 1
          - labels: '{alertname="CoterieTargetDown", instance="s2"}'
            value: 1

  - name: one node is not ready although there is a leader
    interval: 1m
    input_series:
      - series: 'coterie_led{job="coterie", instance="s1"}'
        values: 1x10
      - series: 'coterie_ready{job="coterie", instance="s1"}'
        values: 1x10
      - series: 'coterie_ready{job="coterie", instance="p1"}'
        values: 0x10
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - labels: '{alertname="CoterieNodeNotReady", instance="p1"}'
            value: 1

  - name: a health warning lasts
    interval: 1m
    input_series:
      - series: 'coterie_ready{job="coterie", instance="p1"}'
        values: 1x15
      - series: 'coterie_health_warnings{job="coterie", instance="p1"}'
        values: 1x15
      - series: 'coterie_ready{job="coterie", instance="p2"}'
        values: 1x15
      - series: 'coterie_health_warnings{job="coterie", instance="p2"}'
        values: 0x15
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - labels: '{alertname="CoterieHealthWarning", instance="p1"}'
            value: 1

  - name: two deaths are quiet although two nodes count them, and four are not
    interval: 1m
    input_series:
      - series: 'coterie_members{job="coterie", instance="s1"}'
        values: 10x40
      - series: 'coterie_members_died_total{job="coterie", instance="s1"}'
        values: 0x10 2x14 6x15
      - series: 'coterie_members_died_total{job="coterie", instance="s2"}'
        values: 0x10 2x14 6x15
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples: []
      - expr: *firing
        eval_time: 28m
        exp_samples:
          - labels: '{alertname="CoterieManyDeaths"}'
            value: 1
      - expr: *firing
        eval_time: 40m
        exp_samples: []

  - name: four deaths among 100 members are quiet
    interval: 1m
    input_series:
      - series: 'coterie_members{job="coterie", instance="s1"}'
        values: 100x20
      - series: 'coterie_members_died_total{job="coterie", instance="s1"}'
        values: 0x10 4x10
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples: []

  - name: a restart resets the counters quietly
    interval: 1m
    input_series:
      - series: 'coterie_members{job="coterie", instance="s1"}'
        values: 10x20
      - series: 'coterie_members_died_total{job="coterie", instance="s1"}'
        values: 50x10 0x10
      - series: 'coterie_own_removals_total{job="coterie", instance="p1"}'
        values: 2x10 0x10
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples: []

  - name: a running member is removed
    interval: 1m
    input_series:
      - series: 'coterie_own_removals_total{job="coterie", instance="p1"}'
        values: 0x5 1x20
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - labels: '{alertname="CoterieRunningMemberRemoved", instance="p1"}'
            value: 1
      - expr: *firing
        eval_time: 20m
        exp_samples: []

  - name: a rolling restart is quiet, and repeated elections are not
    interval: 1m
    input_series:
      - series: 'coterie_term{job="coterie", instance="s1"}'
        values: 1+1x5 6x20 7+1x10
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples: []
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - labels: '{alertname="CoterieFrequentElections"}'
            value: 1

  - name: a view that trails by one scrape is quiet, and one that stands still is not
    interval: 1m
    input_series:
      - series: 'coterie_epoch{job="coterie", instance="s1"}'
        values: 20+10x15
      - series: 'coterie_epoch{job="coterie", instance="p1"}'
        values: 10+10x15
      - series: 'coterie_ready{job="coterie", instance="p1"}'
        values: 1x15
      - series: 'coterie_epoch{job="coterie", instance="p2"}'
        values: 20x15
      - series: 'coterie_ready{job="coterie", instance="p2"}'
        values: 1x15
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - labels: '{alertname="CoterieViewStale", instance="p2"}'
            value: 1

  - name: one disk is slow
    interval: 1m
    input_series:
      - series: 'coterie_log_write_seconds_bucket{job="coterie", instance="s1", le="0.1"}'
        values: 0x20
      - series: 'coterie_log_write_seconds_bucket{job="coterie", instance="s1", le="1"}'
        values: 0+60x20
      - series: 'coterie_log_write_seconds_bucket{job="coterie", instance="s1", le="+Inf"}'
        values: 0+60x20
      - series: 'coterie_log_write_seconds_bucket{job="coterie", instance="s2", le="0.1"}'
        values: 0+60x20
      - series: 'coterie_log_write_seconds_bucket{job="coterie", instance="s2", le="1"}'
        values: 0+60x20
      - series: 'coterie_log_write_seconds_bucket{job="coterie", instance="s2", le="+Inf"}'
        values: 0+60x20
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="CoterieSlowDisk", instance="s1"}'
            value: 1

  - name: a health score stays high
    interval: 1m
    input_series:
      - series: 'coterie_health_score{job="coterie", instance="p1"}'
        values: 3x15
      - series: 'coterie_health_score{job="coterie", instance="p2"}'
        values: 3 3 1x13
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - labels: '{alertname="CoterieNodeOverloaded", instance="p1"}'
            value: 1

  - name: a service loses its last available instance, which a seed that is cut off does not see
    interval: 1m
    input_series:
      - series: 'coterie_ready{job="coterie", instance="s1"}'
        values: 1x8
      - series: 'coterie_ready{job="coterie", instance="s2"}'
        values: 1 1 1 0x5
      - series: 'coterie_service_instances_available{job="coterie", instance="s1", service="web"}'
        values: 2 2 1 1 0x4
      - series: 'coterie_service_instances_available{job="coterie", instance="s2", service="web"}'
        values: 2x8
      - series: 'coterie_service_instances_available{job="coterie", instance="s1", service="db"}'
        values: 1x8
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - labels: '{alertname="CoterieServiceUnavailable"}'
            value: 1

  - name: a leader loses the grant of one seed, and then that of a second
    interval: 1m
    input_series:
      - series: 'coterie_ready{job="coterie", instance="s1"}'
        values: 1x8
      - series: 'coterie_election_leader_active{job="coterie", instance="s1", election="jobs"}'
        values: 0x8
      - series: 'coterie_election_leader_active{job="coterie", instance="s2", election="jobs"}'
        values: 1x3 0x4
      - series: 'coterie_election_leader_active{job="coterie", instance="s3", election="jobs"}'
        values: 1x8
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - labels: '{alertname="CoterieElectionBlocked"}'
            value: 1

  - name: an election stops, and only a seed that is cut off keeps its series
    interval: 1m
    input_series:
      - series: 'coterie_ready{job="coterie", instance="s1"}'
        values: 1x8
      - series: 'coterie_ready{job="coterie", instance="s2"}'
        values: 1x4 0x3
      - series: 'coterie_election_leader_active{job="coterie", instance="s1", election="cron"}'
        values: 1 1 0 0 0 stale
      - series: 'coterie_election_leader_active{job="coterie", instance="s2", election="cron"}'
        values: 1 1 0x6
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples: []
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - labels: '{alertname="CoterieElectionBlocked"}'
            value: 1
      - expr: *firing
        eval_time: 7m
        exp_samples: []

  - name: a candidate fails once, and later keeps failing between its attempts
    interval: 1m
    input_series:
      - series: 'coterie_ready{job="coterie", instance="s1"}'
        values: 1x25
      - series: 'coterie_shard_group_candidates_failing{job="coterie", instance="s1", group="jobs"}'
        values: 0 1 0x6 1 1 0 1 1 0 1 1 0x8
    promql_expr_test:
      - expr: *firing
        eval_time: 7m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="CoterieShardCandidateFailing"}'
            value: 1
      - expr: *firing
        eval_time: 20m
        exp_samples: []

  - name: a crashed member is unreachable briefly, and another stays so
    interval: 1m
    input_series:
      - series: 'coterie_ready{job="coterie", instance="s1"}'
        values: 1x12
      - series: 'coterie_members_unreachable{job="coterie", instance="s1"}'
        values: 0 1 0 0 1x8
    promql_expr_test:
      - expr: *firing
        eval_time: 7m
        exp_samples: []
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - labels: '{alertname="CoterieMemberUnreachable"}'
            value: 1

  - name: shards lose their owner briefly, and then for good
    interval: 1m
    input_series:
      - series: 'coterie_ready{job="coterie", instance="s1"}'
        values: 1x8
      - series: 'coterie_shard_group_shards_unowned{job="coterie", instance="s1", group="jobs"}'
        values: 0 4 0 0 4x4
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - labels: '{alertname="CoterieShardsUnowned"}'
            value: 1

  - name: shards have an owner that keeps failing
    interval: 1m
    input_series:
      - series: 'coterie_ready{job="coterie", instance="s1"}'
        values: 1x8
      - series: 'coterie_shard_group_shards_unowned{job="coterie", instance="s1", group="jobs"}'
        values: 0x8
      - series: 'coterie_shard_group_shards_unserved{job="coterie", instance="s1", group="jobs"}'
        values: 0 4 0 0 4x4
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - labels: '{alertname="CoterieShardsUnowned"}'
            value: 1

  - name: a slow release is quiet, and a later one hangs
    interval: 1m
    input_series:
      - series: 'coterie_ready{job="coterie", instance="s1"}'
        values: 1x8
      - series: 'coterie_shard_group_oldest_release_seconds{job="coterie", instance="s1", group="jobs"}'
        values: 0 0 0 29 30+60x4
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - labels: '{alertname="CoterieShardReleaseHangs"}'
            value: 1

  # The token expires 7 days and 10 minutes after the start. Its replacement appears after 30 minutes.
  - name: a token nears its expiry, and is replaced
    interval: 1m
    input_series:
      - series: 'coterie_ready{job="coterie", instance="s1"}'
        values: 1x40
      - series: 'coterie_token_expiry_timestamp_seconds{job="coterie", instance="s1", id="01", name="team-a"}'
        values: 605400x40
      - series: 'coterie_token_expiry_timestamp_seconds{job="coterie", instance="s1", id="02", name="team-a"}'
        values: _x30 9000000x10
      - series: 'coterie_token_expiry_timestamp_seconds{job="coterie", instance="s1", id="03", name="team-b"}'
        values: 9000000x40
      - series: 'coterie_token_expiry_timestamp_seconds{job="coterie", instance="s1", id="04", name="team-a", rights="read-only"}'
        values: 9000000x40
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples: []
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CoterieTokenExpiring"}'
            value: 1
      - expr: *firing
        eval_time: 35m
        exp_samples: []

  - name: a token without a signer does not hide the expiry of its replacement
    interval: 1m
    input_series:
      - series: 'coterie_ready{job="coterie", instance="s1"}'
        values: 1x20
      - series: 'coterie_token_expiry_timestamp_seconds{job="coterie", instance="s1", id="01", name="team-a"}'
        values: 9000000x20
      - series: 'coterie_token_signer_valid{job="coterie", instance="s1", id="01", name="team-a"}'
        values: 0x20
      - series: 'coterie_token_expiry_timestamp_seconds{job="coterie", instance="s1", id="02", name="team-a"}'
        values: 86400x20
      - series: 'coterie_token_signer_valid{job="coterie", instance="s1", id="02", name="team-a"}'
        values: 1x20
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="CoterieTokenExpiring"}'
            value: 1

  # The token expired 23 hours and 40 minutes before the start.
  - name: the alert for an expired token ends after a day
    interval: 1m
    input_series:
      - series: 'coterie_ready{job="coterie", instance="s1"}'
        values: 1x25
      - series: 'coterie_token_expiry_timestamp_seconds{job="coterie", instance="s1", id="01", name="01"}'
        values: -85200x25
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="CoterieTokenExpiring"}'
            value: 1
      - expr: *firing
        eval_time: 25m
        exp_samples: []

  - name: a token loses its signer, and is replaced
    interval: 1m
    input_series:
      - series: 'coterie_ready{job="coterie", instance="s1"}'
        values: 1x40
      - series: 'coterie_token_signer_valid{job="coterie", instance="s1", id="01", name="team-a"}'
        values: 1x10 0x30
      - series: 'coterie_token_signer_valid{job="coterie", instance="s1", id="02", name="team-a"}'
        values: _x30 1x10
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples: []
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CoterieTokenWithoutSigner"}'
            value: 1
      - expr: *firing
        eval_time: 35m
        exp_samples: []

  - name: a certificate nears its expiry, and is renewed
    interval: 1m
    input_series:
      - series: 'coterie_certificate_expiry_timestamp_seconds{job="coterie", instance="s1"}'
        values: 605400x30 9000000x10
      - series: 'coterie_certificate_expiry_timestamp_seconds{job="coterie", instance="s2"}'
        values: 0x40
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples: []
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="CoterieCertificateExpiring", instance="s1"}'
            value: 1
      - expr: *firing
        eval_time: 35m
        exp_samples: []

  - name: two seeds list the same lasting problem, and a note is quiet
    interval: 1m
    input_series:
      - series: 'coterie_ready{job="coterie", instance="s1"}'
        values: 1x40
      - series: 'coterie_ready{job="coterie", instance="s2"}'
        values: 1x40
      - series: 'coterie_problems{job="coterie", instance="s1", kind="settings_differ", severity="warning"}'
        values: 1x20 0x20
      - series: 'coterie_problems{job="coterie", instance="s2", kind="settings_differ", severity="warning"}'
        values: 1x20 0x20
      - series: 'coterie_problems{job="coterie", instance="s1", kind="drain", severity="note"}'
        values: 1x40
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="CoterieProblem"}'
            value: 1
      - expr: *firing
        eval_time: 25m
        exp_samples: []
