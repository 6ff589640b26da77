# Run with: promtool test rules alerts_test.yml
# Each scenario lists all alerts that fire during its 30 minutes.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: LockLost, healthy, an operator breaks a lock
    interval: 1m
    input_series:
      - {series: 'lock_losses_total{job="app",cause="gone"}', values: 0x30}
      - {series: 'lock_losses_total{job="app",cause="broken"}', values: 0x27 1x2}
    promql_expr_test:
      - expr: &fired count by (alertname) (max_over_time(ALERTS{alertstate="firing",job="app"}[30m]))
        eval_time: 30m
        exp_samples: []

  - name: LockLost, broken, a lease expires
    interval: 1m
    input_series:
      - {series: 'lock_losses_total{job="app",cause="deadline"}', values: 0x27 1x2}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockLost"}', value: 1}]}

  - name: LockLost, broken, a loss before the first scrape
    interval: 1m
    input_series:
      - {series: 'lock_losses_total{job="app",cause="gone"}', values: _x28 1x2}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockLost"}', value: 1}]}

  - name: LockRenewalsLate, healthy, timely renewals
    interval: 1m
    input_series:
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",instance="a",le="0.3"}', values: 0x30}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",instance="a",le="0.6"}', values: 0x30}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",instance="a",le="0.7"}', values: 0+900x30}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",instance="a",le="+Inf"}', values: 0+900x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockRenewalsLate, healthy, the first percentile is 0.34
    interval: 1m
    input_series:
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",le="0.3"}', values: 0x30}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",le="0.4"}', values: 0+25x30}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",le="+Inf"}', values: 0+1000x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockRenewalsLate, broken, the first percentile is 0.32
    interval: 1m
    input_series:
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",le="0.3"}', values: 0x30}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",le="0.4"}', values: 0+50x30}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",le="+Inf"}', values: 0+1000x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockRenewalsLate"}', value: 1}]}

  - name: LockRenewalsLate, broken, one starved process
    interval: 1m
    input_series:
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",instance="a",le="0.3"}', values: 0x30}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",instance="a",le="0.6"}', values: 0x30}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",instance="a",le="0.7"}', values: 0+900x30}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",instance="a",le="+Inf"}', values: 0+900x30}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",instance="b",le="0.3"}', values: 0+2x30}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",instance="b",le="0.6"}', values: 0+2x30}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",instance="b",le="0.7"}', values: 0+2x30}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",instance="b",le="+Inf"}', values: 0+2x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockRenewalsLate"}', value: 1}]}

  - name: LockWaitsLong, healthy, short waits
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_bucket{job="app",le="1"}', values: 0+60x30}
      - {series: 'lock_wait_seconds_bucket{job="app",le="+Inf"}', values: 0+60x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 1x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockWaitsLong, healthy, leaders change during a rollout
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_bucket{job="app",le="30"}', values: 0x30}
      - {series: 'lock_wait_seconds_bucket{job="app",le="60"}', values: 0+1x30}
      - {series: 'lock_wait_seconds_bucket{job="app",le="+Inf"}', values: 0+1x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockWaitsLong, healthy, no current wait reaches 10 s
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_bucket{job="app",le="30"}', values: 0x30}
      - {series: 'lock_wait_seconds_bucket{job="app",le="60"}', values: 0+1x30}
      - {series: 'lock_wait_seconds_bucket{job="app",le="+Inf"}', values: 0+1x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 9x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockWaitsLong, broken, an overloaded lock
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_bucket{job="app",le="30"}', values: 0x30}
      - {series: 'lock_wait_seconds_bucket{job="app",le="60"}', values: 0+1x30}
      - {series: 'lock_wait_seconds_bucket{job="app",le="+Inf"}', values: 0+1x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 10x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockWaitsLong"}', value: 1}]}

  # These pairs lie on both sides of a threshold. workloads_test.go has the metrics of real Lockers.
  - name: LockWaitsLong, healthy, 99 timeouts per 10,000 grants after a wait
    interval: 1m
    input_series:
      - {series: 'lock_timeouts_total{job="app"}', values: 0+99x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+99x30}
      - {series: 'lock_wait_seconds_count{job="app",from="passed"}', values: 0+10000x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockWaitsLong, broken, 101 timeouts per 10,000 grants after a wait
    interval: 1m
    input_series:
      - {series: 'lock_timeouts_total{job="app"}', values: 0+101x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+101x30}
      - {series: 'lock_wait_seconds_count{job="app",from="passed"}', values: 0+10000x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockWaitsLong"}', value: 1}]}

  - name: LockWaitsLong, healthy, 9 timeouts in 10,000 calls
    interval: 1m
    input_series:
      - {series: 'lock_timeouts_total{job="app"}', values: 0+9x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+9x30}
      - {series: 'lock_wait_seconds_count{job="app",from="free"}', values: 0+9991x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockWaitsLong, broken, 11 timeouts in 10,000 calls
    interval: 1m
    input_series:
      - {series: 'lock_timeouts_total{job="app"}', values: 0+11x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+11x30}
      - {series: 'lock_wait_seconds_count{job="app",from="free"}', values: 0+9989x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockWaitsLong"}', value: 1}]}

  - name: LockWaitsLong, healthy, 59 timeouts a minute beside a million grants
    interval: 1m
    input_series:
      - {series: 'lock_timeouts_total{job="app"}', values: 0+59x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+59x30}
      - {series: 'lock_wait_seconds_count{job="app",from="free"}', values: 0+1000000x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockWaitsLong, broken, 61 timeouts a minute beside a million grants
    interval: 1m
    input_series:
      - {series: 'lock_timeouts_total{job="app"}', values: 0+61x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+61x30}
      - {series: 'lock_wait_seconds_count{job="app",from="free"}', values: 0+1000000x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockWaitsLong"}', value: 1}]}

  # In these four, every call times out. The samples in a range of two minutes span one scrape interval less.
  - name: LockWaitsLong, broken, a timeout every 105 s, scraped every 15 s
    interval: 15s
    input_series:
      - series: 'lock_timeouts_total{job="app"}'
        values: &every105s 0x6 1x6 2x6 3x6 4x6 5x6 6x6 7x6 8x6 9x6 10x6 11x6 12x6 13x6 14x6 15x6 16x6 17x6
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: *every105s}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockWaitsLong"}', value: 1}]}

  - name: LockWaitsLong, known limit, a timeout every 135 s, scraped every 15 s
    interval: 15s
    input_series:
      - series: 'lock_timeouts_total{job="app"}'
        values: &every135s 0x8 1x8 2x8 3x8 4x8 5x8 6x8 7x8 8x8 9x8 10x8 11x8 12x8 13x8
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: *every135s}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  # The scrapes fall between the evaluations. Otherwise a range would have a third sample before Prometheus 3.
  - name: LockWaitsLong, broken, a timeout every minute, scraped every minute
    interval: 30s
    input_series:
      - series: 'lock_timeouts_total{job="app"}'
        values: &everyMinute >-
          _ 0 _ 1 _ 2 _ 3 _ 4 _ 5 _ 6 _ 7 _ 8 _ 9 _ 10 _ 11 _ 12 _ 13 _ 14
          _ 15 _ 16 _ 17 _ 18 _ 19 _ 20 _ 21 _ 22 _ 23 _ 24 _ 25 _ 26 _ 27 _ 28 _ 29
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: *everyMinute}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockWaitsLong"}', value: 1}]}

  - name: LockWaitsLong, known limit, a timeout every two minutes, scraped every minute
    interval: 30s
    input_series:
      - series: 'lock_timeouts_total{job="app"}'
        values: &everyTwoMinutes >-
          _ 0 _ 0 _ 1 _ 1 _ 2 _ 2 _ 3 _ 3 _ 4 _ 4 _ 5 _ 5 _ 6 _ 6 _ 7
          _ 7 _ 8 _ 8 _ 9 _ 9 _ 10 _ 10 _ 11 _ 11 _ 12 _ 12 _ 13 _ 13 _ 14 _ 14
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: *everyTwoMinutes}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockStuck, healthy, a leader and its standby
    interval: 1m
    input_series:
      - {series: 'lock_held{job="app"}', values: 1x30}
      - {series: 'lock_waiting{job="app"}', values: 1x30}
      - {series: 'lock_wait_seconds_count{job="app"}', values: 1x30}
      - {series: 'lock_oldest_hold_seconds{job="app"}', values: 0x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockStuck, healthy, steady contention
    interval: 1m
    input_series:
      - {series: 'lock_waiting{job="app"}', values: 3x30}
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+600x30}
      - {series: 'lock_oldest_hold_seconds{job="app"}', values: 2x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 5x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockStuck, broken, one stuck lock among healthy ones
    interval: 1m
    input_series:
      - {series: 'lock_waiting{job="app"}', values: 3x30}
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+600x30}
      - {series: 'lock_oldest_hold_seconds{job="app",instance="a"}', values: 0+60x30}
      - {series: 'lock_oldest_hold_seconds{job="app",instance="b"}', values: 1x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0+60x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockStuck"}', value: 1}]}

  - name: LockStuck, broken, only TryDo callers
    interval: 1m
    input_series:
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+1x30}
      - {series: 'lock_oldest_hold_seconds{job="app"}', values: 0+60x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockStuck"}', value: 1}]}

  - name: LockStuck, broken, a holder without metrics
    interval: 1m
    input_series:
      - {series: 'lock_oldest_hold_seconds{job="app"}', values: 0x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0+60x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockStuck"}', value: 1}]}

  - name: LockOutcomesUnknown, healthy, contention and a few cancellations
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+600x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+90x30}
      - {series: 'lock_refusals_total{job="app",reason="error"}', values: 0+1x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockOutcomesUnknown, broken, lost replies
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+600x30}
      - {series: 'lock_refusals_total{job="app",reason="unknown"}', values: 0+60x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockOutcomesUnknown"}', value: 1}]}

  - name: LockOutcomesUnknown, broken, no acquisition ever succeeds
    interval: 1m
    input_series:
      - {series: 'lock_refusals_total{job="app",reason="error"}', values: 0+1x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="LockOutcomesUnknown"}', value: 1}
          - {labels: '{alertname="LockUnavailable"}', value: 1}

  - name: LockFallback, healthy, a single refusal
    interval: 1m
    input_series:
      - {series: 'lock_fallbacks_total{job="app"}', values: 0x5 1x25}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockFallback, broken, a missing permission
    interval: 1m
    input_series:
      - {series: 'lock_fallbacks_total{job="app"}', values: 0+1x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockFallback"}', value: 1}]}

  - name: LockUnavailable, healthy, an idle service
    interval: 1m
    input_series:
      - {series: 'lock_held{job="app"}', values: 0x30}
      - {series: 'lock_waiting{job="app"}', values: 0x30}
      - {series: 'lock_wait_seconds_count{job="app"}', values: 5x30}
      - {series: 'lock_refusals_total{job="app",reason="error"}', values: 2x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockUnavailable, healthy, a standby in another process
    interval: 1m
    input_series:
      - {series: 'lock_held{job="app",instance="a"}', values: 1x30}
      - {series: 'lock_held{job="app",instance="b"}', values: 0x30}
      - {series: 'lock_waiting{job="app",instance="b"}', values: 1x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockUnavailable, healthy, callers give up on the lock of another job
    interval: 1m
    input_series:
      - {series: 'lock_held{job="app"}', values: 0x30}
      - {series: 'lock_waiting{job="app"}', values: 2x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+9x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockUnavailable, healthy, a failover leaves no leader for three minutes
    interval: 1m
    input_series:
      - {series: 'lock_held{job="app"}', values: 1x9 0x2 1x17}
      - {series: 'lock_waiting{job="app"}', values: 1x9 2x2 1x17}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockUnavailable, healthy, a failover of a busy service fires no alert at all
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+600x9 5400 5700+600x19}
      - {series: 'lock_refusals_total{job="app",reason="error"}', values: 0x9 300 360x19}
      - {series: 'lock_waiting{job="app"}', values: 0x9 80 0x19}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0x9 35 1x19}
      - {series: 'lock_wait_seconds_bucket{job="app",le="30"}', values: 0+600x9 5400 5500+600x19}
      - {series: 'lock_wait_seconds_bucket{job="app",le="60"}', values: 0+600x9 5400 5700+600x19}
      - {series: 'lock_wait_seconds_bucket{job="app",le="+Inf"}', values: 0+600x9 5400 5700+600x19}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",le="0.3"}', values: 0x9 50 100x19}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",le="0.6"}', values: 0x9 50 100x19}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",le="0.7"}', values: 0+600x30}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",le="+Inf"}', values: 0+600x30}
      - {series: 'lock_fallbacks_total{job="app"}', values: 0x9 1 2x19}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockUnavailable, healthy, a failover fails the only calls of a quiet service
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 5x30}
      - {series: 'lock_refusals_total{job="app",reason="error"}', values: 0x9 1 2x19}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockUnavailable, broken, every call fails after the ninth minute
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+600x9 5400x20}
      - {series: 'lock_refusals_total{job="app",reason="error"}', values: 0x9 600+600x20}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 13m, exp_samples: []}
      - {expr: *fired, eval_time: 14m, exp_samples: [{labels: '{alertname="LockUnavailable"}', value: 1}]}

  - name: LockUnavailable, broken, a third of the failures are ErrHeld
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+600x9 5400x20}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+200x30}
      - {series: 'lock_refusals_total{job="app",reason="error"}', values: 0x9 400+400x20}
    promql_expr_test:
      - {expr: *fired, eval_time: 13m, exp_samples: []}
      - {expr: *fired, eval_time: 14m, exp_samples: [{labels: '{alertname="LockUnavailable"}', value: 1}]}

  - name: LockUnavailable, broken, 98.9% of the failures are ErrHeld
    interval: 1m
    input_series:
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+989x30}
      - {series: 'lock_refusals_total{job="app",reason="error"}', values: 0+11x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 5m, exp_samples: [{labels: '{alertname="LockUnavailable"}', value: 1}]}

  - name: LockUnavailable, healthy, 99.1% of the failures are ErrHeld
    interval: 1m
    input_series:
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+991x30}
      - {series: 'lock_refusals_total{job="app",reason="error"}', values: 0+9x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 5m, exp_samples: []}

  - name: LockUnavailable, healthy, a failover while another job holds the lock
    interval: 1m
    input_series:
      - {series: 'lock_waiting{job="app"}', values: 2x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+9x30}
      - {series: 'lock_refusals_total{job="app",reason="error"}', values: 0x9 3 6x19}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockUnavailable, known limit, a caller waits behind a long WithMinHold
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 1x30}
      - {series: 'lock_held{job="app"}', values: 0x30}
      - {series: 'lock_waiting{job="app"}', values: 1x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0+60x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 4m, exp_samples: [{labels: '{alertname="LockUnavailable"}', value: 1}]}

  - name: LockUnavailable, known limit, a healthy namespace has the same job
    interval: 1m
    input_series:
      - {series: 'lock_waiting{job="app",namespace="a"}', values: 3x30}
      - {series: 'lock_held{job="app",namespace="b"}', values: 1x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockUnavailable, broken, nobody can become leader
    interval: 1m
    input_series:
      - {series: 'lock_held{job="app"}', values: 0x30}
      - {series: 'lock_waiting{job="app"}', values: 3x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 3m, exp_samples: []}
      - {expr: *fired, eval_time: 4m, exp_samples: [{labels: '{alertname="LockUnavailable"}', value: 1}]}

  - name: LockUnavailable, broken, only another group gets locks
    interval: 1m
    input_series:
      - {series: 'lock_waiting{job="app",group="a"}', values: 3x30}
      - {series: 'lock_held{job="app",group="b"}', values: 1x30}
      - {series: 'lock_refusals_total{job="app",group="a",reason="held"}', values: 0x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockUnavailable"}', value: 1}]}

  - name: LockOutcomesUnknown, broken, a short outage every four minutes
    interval: 1m
    input_series:
      - {series: 'lock_refusals_total{job="app",reason="error"}', values: 0x3 100x3 200x3 300x3 400x3 500x3 600x3 700x3}
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+600x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockOutcomesUnknown"}', value: 1}]}

  - name: LockRenewalsLate, broken, late renewals every four minutes
    interval: 1m
    input_series:
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",le="0.3"}', values: 0x3 10x3 20x3 30x3 40x3 50x3 60x3 70x3}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",le="0.6"}', values: 0x3 10x3 20x3 30x3 40x3 50x3 60x3 70x3}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",le="0.7"}', values: 0+60x30}
      - {series: 'lock_renewal_slack_ratio_bucket{job="app",le="+Inf"}', values: 0+60x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockRenewalsLate"}', value: 1}]}

  - name: LockWaitsLong, broken, one long wait every five minutes
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_bucket{job="app",le="30"}', values: 0x30}
      - {series: 'lock_wait_seconds_bucket{job="app",le="60"}', values: 0x4 1x4 2x4 3x4 4x4 5x4 6x4}
      - {series: 'lock_wait_seconds_bucket{job="app",le="+Inf"}', values: 0x4 1x4 2x4 3x4 4x4 5x4 6x4}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0x3 45 0x3 45 0x3 45 0x3 45 0x3 45 0x3 45}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockWaitsLong"}', value: 1}]}

  - name: LockFallback, broken, a refusal every six minutes
    interval: 1m
    input_series:
      - {series: 'lock_fallbacks_total{job="app"}', values: 0x5 1x5 2x5 3x5 4x5 5x5}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockFallback"}', value: 1}]}

  # These are the names that OpenTelemetry's Prometheus exporter gives to the metrics of lockotel.
  - name: lockotel, healthy, a tenth of the calls of TryDo are refused
    interval: 1m
    input_series:
      - {series: 'lock_wait_duration_seconds_count{job="app",lock_from="free"}', values: 0+900x30}
      - {series: 'lock_refusals_total{job="app",error_type="held"}', values: 0+100x30}
      - {series: 'lock_held{job="app"}', values: 0x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: lockotel, healthy, callers wait for short holds, and a few time out
    interval: 1m
    input_series:
      - {series: 'lock_wait_duration_seconds_count{job="app",lock_from="free"}', values: 0+900x30}
      - {series: 'lock_refusals_total{job="app",error_type="held"}', values: 0+1x30}
      - {series: 'lock_wait_timeouts_total{job="app"}', values: 0+1x30}
      - {series: 'lock_waiting{job="app"}', values: 2x30}
      - {series: 'lock_held{job="app"}', values: 0x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: lockotel, healthy, an operator breaks a lock
    interval: 1m
    input_series:
      - {series: 'lock_losses_total{job="app",error_type="broken"}', values: 0x27 1x2}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: lockotel, broken, a lease expires
    interval: 1m
    input_series:
      - {series: 'lock_losses_total{job="app",error_type="deadline"}', values: 0x27 1x2}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockLost"}', value: 1}]}

  - name: lockotel beside lockprom, healthy, callers give up on the lock of another job
    interval: 1m
    input_series:
      - {series: 'lock_refusals_total{job="app",error_type="held"}', values: 0+9x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+9x30}
      - {series: 'lock_waiting{job="app"}', values: 2x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: lockotel beside lockprom, broken, nobody can become leader
    interval: 1m
    input_series:
      - {series: 'lock_refusals_total{job="app",error_type="held"}', values: 0x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x30}
      - {series: 'lock_waiting{job="app"}', values: 2x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockUnavailable"}', value: 1}]}
