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

  # The following values are based on samples of two Lockers that hold one name for
  # 100 ms at a time. The first four overloads last from minute 5 to minute 18.
  - name: LockWaitsLong, broken, an overload with a WithMaxWait of 1 s
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+590x30}
      - {series: 'lock_wait_seconds_sum{job="app"}', values: 0x5 520+520x12 6760x11}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x5 615+615x12 7995x11}
      - {series: 'lock_waiting{job="app"}', values: 0x5 19x12 0x11}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0x5 0.94x12 0x11}
    promql_expr_test:
      - {expr: *fired, eval_time: 15m, exp_samples: []}
      - {expr: *fired, eval_time: 18m, exp_samples: [{labels: '{alertname="LockWaitsLong"}', value: 1}]}

  - name: LockWaitsLong, broken, an overload with a deadline of 1 s
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+590x30}
      - {series: 'lock_wait_seconds_sum{job="app"}', values: 0x5 430+430x12 5590x11}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x5 590+590x12 7670x11}
      - {series: 'lock_waiting{job="app"}', values: 0x5 17x12 0x11}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0x5 0.92x12 0x11}
    promql_expr_test:
      - {expr: *fired, eval_time: 15m, exp_samples: []}
      - {expr: *fired, eval_time: 18m, exp_samples: [{labels: '{alertname="LockWaitsLong"}', value: 1}]}

  - name: LockWaitsLong, broken, an overload with a WithMaxWait of 5 s
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+590x30}
      - {series: 'lock_wait_seconds_sum{job="app"}', values: 0x5 2940+2940x12 38220x11}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x5 10350+10350x12 134550x11}
      - {series: 'lock_waiting{job="app"}', values: 0x5 900x12 0x11}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0x5 5x12 0x11}
    promql_expr_test:
      - {expr: *fired, eval_time: 15m, exp_samples: []}
      - {expr: *fired, eval_time: 18m, exp_samples: [{labels: '{alertname="LockWaitsLong"}', value: 1}]}

  - name: LockWaitsLong, broken, an overload with a WithMaxWait of 1 min
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+590x30}
      - {series: 'lock_wait_seconds_sum{job="app"}', values: 0x5 12000+35400x12 436800x11}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x6 600+1200x11 13800x11}
      - {series: 'lock_waiting{job="app"}', values: 0x5 1200 1800x11 0x11}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0x5 40 60x11 0x11}
    promql_expr_test:
      - {expr: *fired, eval_time: 15m, exp_samples: []}
      - {expr: *fired, eval_time: 18m, exp_samples: [{labels: '{alertname="LockWaitsLong"}', value: 1}]}

  - name: LockWaitsLong, healthy, an overload ends after eight minutes
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+590x30}
      - {series: 'lock_wait_seconds_sum{job="app"}', values: 0x5 2940+2940x7 23520x16}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x5 10350+10350x7 82800x16}
      - {series: 'lock_waiting{job="app"}', values: 0x5 900x7 0x16}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0x5 5x7 0x16}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockWaitsLong, healthy, an overload ends after six minutes, and TryDo is still refused
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+590x30}
      - {series: 'lock_wait_seconds_sum{job="app"}', values: 0x5 2940+2940x5 17640x18}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+810x5 15210+11160x5 71820+810x18}
      - {series: 'lock_waiting{job="app"}', values: 0x5 900x5 0x18}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0x5 5x5 0x18}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockWaitsLong, healthy, a failover while TryDo is refused
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+590x30}
      - {series: 'lock_wait_seconds_sum{job="app"}', values: 0x5 900+900x1 1800x22}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+810x5 4960+910x1 6680+810x22}
      - {series: 'lock_waiting{job="app"}', values: 0x5 300x1 0x22}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0x5 15x1 0x22}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockWaitsLong, broken, every wait runs out, in two processes by turns
    interval: 1m
    input_series:
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+60x15}
      - {series: 'lock_waiting{job="app"}', values: 1x15}
      - {series: 'lock_oldest_wait_seconds{job="app",instance="a"}', values: 0.5 0 0.5 0 0.5 0 0.5 0 0.5 0 0.5 0 0.5 0 0.5 0}
      - {series: 'lock_oldest_wait_seconds{job="app",instance="b"}', values: 0 0.5 0 0.5 0 0.5 0 0.5 0 0.5 0 0.5 0 0.5 0 0.5}
    promql_expr_test:
      - {expr: *fired, eval_time: 15m, exp_samples: [{labels: '{alertname="LockWaitsLong"}', value: 1}]}

  - name: LockWaitsLong, healthy, a standby and refusals of TryDo
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+590x30}
      - {series: 'lock_wait_seconds_sum{job="app"}', values: 0+1x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+810x30}
      - {series: 'lock_waiting{job="app"}', values: 0x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0x30}
      - {series: 'lock_waiting{job="app",instance="b"}', values: 1x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockWaitsLong, healthy, a standby and waits that succeed
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+590x30}
      - {series: 'lock_wait_seconds_sum{job="app"}', values: 0+910x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x30}
      - {series: 'lock_waiting{job="app"}', values: 15x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 1.5x30}
      - {series: 'lock_waiting{job="app",instance="b"}', values: 2x30}
      - {series: 'lock_refusals_total{job="app",group="b",reason="held"}', values: 0+810x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockWaitsLong, healthy, a standby and a timeout every four minutes
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+590x30}
      - {series: 'lock_wait_seconds_sum{job="app"}', values: 0+910x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0x3 1x3 2x3 3x3 4x3 5x3 6x3 7x3}
      - {series: 'lock_waiting{job="app"}', values: 15x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 1.5x30}
      - {series: 'lock_waiting{job="app",instance="b"}', values: 2x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockWaitsLong, healthy, refusals of TryDo and waits that succeed
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+590x30}
      - {series: 'lock_wait_seconds_sum{job="app"}', values: 0+910x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+810x30}
      - {series: 'lock_waiting{job="app"}', values: 15x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 1.5x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockWaitsLong, healthy, refusals within DoAll
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+590x30}
      - {series: 'lock_wait_seconds_sum{job="app"}', values: 0+650x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+600x30}
      - {series: 'lock_waiting{job="app"}', values: 11x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 1x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockWaitsLong, healthy, a standby, refusals of TryDo and waits of 0.39 s
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+590x30}
      - {series: 'lock_wait_seconds_sum{job="app"}', values: 0+240x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+810x30}
      - {series: 'lock_waiting{job="app"}', values: 4x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0.39x30}
      - {series: 'lock_waiting{job="app",instance="b"}', values: 1x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockWaitsLong, known limit, a standby, refusals of TryDo and waits of 0.41 s
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+590x30}
      - {series: 'lock_wait_seconds_sum{job="app"}', values: 0+240x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+810x30}
      - {series: 'lock_waiting{job="app"}', values: 4x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0.41x30}
      - {series: 'lock_waiting{job="app",instance="b"}', values: 1x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockWaitsLong"}', value: 1}]}

  - name: LockWaitsLong, healthy, 104 callers wait for every 100 that succeed
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+590x30}
      - {series: 'lock_wait_seconds_sum{job="app"}', values: 0+6000x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+48x30}
      - {series: 'lock_waiting{job="app"}', values: 104x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 5x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockWaitsLong, broken, 106 callers wait for every 100 that succeed
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+590x30}
      - {series: 'lock_wait_seconds_sum{job="app"}', values: 0+6000x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+72x30}
      - {series: 'lock_waiting{job="app"}', values: 106x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 5x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockWaitsLong"}', value: 1}]}

  - name: LockWaitsLong, healthy, a wait of 4 s at each scrape and five refusals of TryDo a minute
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_sum{job="app"}', values: 0+16x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+5x30}
      - {series: 'lock_waiting{job="app"}', values: 1x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 4x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockWaitsLong, broken, seven callers a minute give up after 4 s
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_sum{job="app"}', values: 0+16x30}
      - {series: 'lock_refusals_total{job="app",reason="held"}', values: 0+7x30}
      - {series: 'lock_waiting{job="app"}', values: 1x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 4x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: [{labels: '{alertname="LockWaitsLong"}', value: 1}]}

  - name: LockStuck, healthy, a leader and its standby
    interval: 1m
    input_series:
      - {series: 'lock_held{job="app"}', values: 1x30}
      - {series: 'lock_waiting{job="app"}', values: 1x30}
      - {series: 'lock_wait_seconds_count{job="app"}', values: 1x30}
      - {series: 'lock_oldest_hold_seconds{job="app"}', values: 0x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockStuck, healthy, steady contention
    interval: 1m
    input_series:
      - {series: 'lock_waiting{job="app"}', values: 3x30}
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+600x30}
      - {series: 'lock_oldest_hold_seconds{job="app"}', values: 2x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 5x30}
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
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockUnavailable, healthy, a standby in another process
    interval: 1m
    input_series:
      - {series: 'lock_held{job="app",instance="a"}', values: 1x30}
      - {series: 'lock_held{job="app",instance="b"}', values: 0x30}
      - {series: 'lock_waiting{job="app",instance="b"}', values: 1x30}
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
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockUnavailable, healthy, a failover fails the only calls of a quiet service
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 5x30}
      - {series: 'lock_refusals_total{job="app",reason="error"}', values: 0x9 1 2x19}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockUnavailable, broken, every call fails after the ninth minute
    interval: 1m
    input_series:
      - {series: 'lock_wait_seconds_count{job="app"}', values: 0+600x9 5400x20}
      - {series: 'lock_refusals_total{job="app",reason="error"}', values: 0x9 600+600x20}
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
    promql_expr_test:
      - {expr: *fired, eval_time: 4m, exp_samples: [{labels: '{alertname="LockUnavailable"}', value: 1}]}

  - name: LockUnavailable, known limit, a healthy namespace has the same job
    interval: 1m
    input_series:
      - {series: 'lock_waiting{job="app",namespace="a"}', values: 3x30}
      - {series: 'lock_held{job="app",namespace="b"}', values: 1x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 30m, exp_samples: []}

  - name: LockUnavailable, broken, nobody can become leader
    interval: 1m
    input_series:
      - {series: 'lock_held{job="app"}', values: 0x30}
      - {series: 'lock_waiting{job="app"}', values: 3x30}
      - {series: 'lock_oldest_wait_seconds{job="app"}', values: 0x30}
    promql_expr_test:
      - {expr: *fired, eval_time: 3m, exp_samples: []}
      - {expr: *fired, eval_time: 4m, exp_samples: [{labels: '{alertname="LockUnavailable"}', value: 1}]}

  - name: LockUnavailable, broken, only another group gets locks
    interval: 1m
    input_series:
      - {series: 'lock_waiting{job="app",group="a"}', values: 3x30}
      - {series: 'lock_held{job="app",group="b"}', values: 1x30}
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
