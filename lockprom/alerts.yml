# Prometheus alerting rules. The runbooks are in docs/operations.md.
#
# The rules are for the metrics of lockprom. Some metrics of lockotel have the same names in
# Prometheus, but use the label error_type instead of reason or cause. The rules must not
# raise false alarms on them.
#
# Each histogram is read in its classic form, or else in its native form. With
# native histograms, also load native_histograms.yml. The two forms have different
# buckets, so a value in the threshold's bucket may fire an alert with only one.
#
# A condition stays true for one range after its cause has ended, so a brief fault
# could fire an alert long afterwards. An alert with a long range therefore also needs
# its cause in the last two minutes or, to show that it recurs, ten minutes earlier.
# A single brief fault thus fires no warning, but faults that recur every few minutes can.
groups:
  - name: lock
    rules:
      - alert: LockLost
        # The second term catches a loss before the series was first scraped.
        expr: |
          sum by (job, group, cause) (
            increase(lock_losses_total{cause!="broken",error_type!="broken"}[5m]) > 0
            or (lock_losses_total{cause!="broken",error_type!="broken"} > 0
                unless last_over_time(lock_losses_total[1d] offset 5m))
          )
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} lost a lock while holding it ({{ $labels.cause }})"
          description: Its work may have overlapped with the next holder's. Check what it wrote.
          runbook: docs/operations.md#locklost
      - alert: LockUnavailable
        # Callers wait or fail now, and did so two minutes ago. In between, no process
        # of the job has acquired or held a lock. If nearly all failures are ErrHeld,
        # another job holds it. The last term keeps that case quiet during a failover.
        # The "and on" clause restricts the alert to lockprom, because lockotel counts grants
        # under another name.
        #
        # The alert does not see claims, locks that WithMinHold keeps, or holders that have another
        # job label. It can fire if a wait for such a lock lasts four minutes, so a leader and its
        # standby need the same label.
        expr: |
          (
            sum by (job, group) (lock_waiting) > 0
            or sum by (job, group) (rate(lock_refusals_total{reason=~"unknown|error"}[2m])) > 0
          ) and (
            sum by (job, group) (lock_waiting offset 2m) > 0
            or sum by (job, group) (rate(lock_refusals_total{reason=~"unknown|error"}[2m] offset 2m)) > 0
          ) and on (job, group) lock_refusals_total{reason="held"}
          unless sum by (job, group) (rate(lock_wait_seconds_count[2m]) or lock_wait_seconds:count_rate2m) > 0
          unless sum by (job, group) (max_over_time(lock_held[2m])) > 0
          unless sum by (job, group) (rate(lock_refusals_total{reason="held"}[2m]))
            / sum by (job, group) (rate(lock_refusals_total{reason!=""}[2m])) >= 0.99
          unless sum by (job, group) (rate(lock_refusals_total{reason="held"}[2m] offset 2m))
            / sum by (job, group) (rate(lock_refusals_total{reason!=""}[2m] offset 2m)) >= 0.99
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "No process of {{ $labels.job }} gets a lock"
          description: Callers wait or fail, and nothing is granted or held. Read the service's log and run "lock doctor".
          runbook: docs/operations.md#lockunavailable
      - alert: LockRenewalsLate
        # Per instance, so that a large fleet does not hide one starved process.
        expr: |
          min by (job) (
            histogram_quantile(0.01, sum by (job, instance, le) (rate(lock_renewal_slack_ratio_bucket[5m])))
            or histogram_quantile(0.01, sum by (job, instance) (rate(lock_renewal_slack_ratio[5m])))
          ) < 0.33 and (
            min by (job) (
              histogram_quantile(0.01, sum by (job, instance, le) (rate(lock_renewal_slack_ratio_bucket[2m])))
              or histogram_quantile(0.01, sum by (job, instance) (rate(lock_renewal_slack_ratio[2m])))
            ) < 0.33 or min by (job) (
              histogram_quantile(0.01, sum by (job, instance, le) (rate(lock_renewal_slack_ratio_bucket[5m] offset 10m)))
              or histogram_quantile(0.01, sum by (job, instance) (rate(lock_renewal_slack_ratio[5m] offset 10m)))
            ) < 0.33
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} renews its locks late"
          description: The slowest renewals leave under a third of the TTL. Check Redis latency and CPU throttling.
          runbook: docs/operations.md#lockrenewalslate
      - alert: LockWaitsLong
        # The first half fires if more than one call a second, or more than 0.1% of all calls,
        # time out, and there is at least one timeout per 100 grants from a queue or a handoff.
        # Timeouts must recur at least once a minute: the alert can miss rarer ones, even if
        # every call times out.
        #
        # A very busy or lingering name adds many such grants, and can hide an overloaded name
        # in its group, so give it a group of its own. Read locks and calls of Once rarely produce
        # such grants, so for them the threshold of 0.1% alone can fire the alert.
        #
        # The second half finds long waits that succeed. It uses the oldest wait to ignore
        # standby leaders, and waits that are over.
        expr: |
          (
            sum by (job, group) (rate(lock_timeouts_total[2m])) > clamp_max(0.001 * sum by (job, group) (
              rate(lock_wait_seconds_count[2m]) or lock_wait_seconds:count_rate2m or rate(lock_refusals_total[2m])), 1)
            unless sum by (job, group) (rate(lock_timeouts_total[2m])) < 0.01 * sum by (job, group) (
              rate(lock_wait_seconds_count{from!="free"}[2m]) or lock_wait_seconds:count_rate2m{from!="free"})
          ) or (
            histogram_quantile(0.99, sum by (job, group, le) (rate(lock_wait_seconds_bucket[10m])))
            or histogram_quantile(0.99, sum by (job, group) (rate(lock_wait_seconds[10m])))
          ) > 30
          and (
            max by (job, group) (max_over_time(lock_oldest_wait_seconds[2m])) >= 10
            or max by (job, group) (max_over_time(lock_oldest_wait_seconds[10m] offset 10m)) >= 10
          )
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} runs out of time or waits more than 30 s for locks"
          description: A lock is overloaded or its holder is slow. Split the lock, or do less work under it.
          runbook: docs/operations.md#lockwaitslong
      - alert: LockStuck
        # Waits count too, because the holder may not export metrics. If callers never wait, as with
        # TryDo, the holder's process must export them. A claim is seen only through its waiters.
        expr: |
          max by (job, group) (lock_oldest_hold_seconds) > 600
          or max by (job, group) (lock_oldest_wait_seconds) > 600
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has held or waited for a lock for {{ $value | humanizeDuration }}"
          description: Find the holder with "lock ls --held". If this is expected, exclude the lock with WithLongLived.
          runbook: docs/operations.md#lockstuck
      - alert: LockOutcomesUnknown
        # A few failures are normal: callers that cancel are counted too.
        expr: |
          sum by (job) (
            sum by (job, instance, group) (rate(lock_refusals_total{reason=~"unknown|error"}[5m])) > 0
            unless sum by (job, instance, group) (rate(lock_refusals_total{reason=~"unknown|error"}[5m]))
              < 0.01 * sum by (job, instance, group) (
                rate(lock_wait_seconds_count[5m]) or lock_wait_seconds:count_rate5m)
          ) and sum by (job) (
            (
              sum by (job, instance, group) (rate(lock_refusals_total{reason=~"unknown|error"}[2m])) > 0
              unless sum by (job, instance, group) (rate(lock_refusals_total{reason=~"unknown|error"}[2m]))
                < 0.01 * sum by (job, instance, group) (
                  rate(lock_wait_seconds_count[2m]) or lock_wait_seconds:count_rate2m)
            ) or (
              sum by (job, instance, group) (rate(lock_refusals_total{reason=~"unknown|error"}[5m] offset 10m)) > 0
              unless sum by (job, instance, group) (rate(lock_refusals_total{reason=~"unknown|error"}[5m] offset 10m))
                < 0.01 * sum by (job, instance, group) (
                  rate(lock_wait_seconds_count[5m] offset 10m) or lock_wait_seconds:count_rate5m offset 10m)
            )
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} gets errors or no reply when acquiring locks"
          description: Check Redis, the network and the errors in the service's log.
          runbook: docs/operations.md#lockoutcomesunknown
      - alert: LockFallback
        expr: |
          sum by (job) (increase(lock_fallbacks_total[10m])) > 0
          and (
            sum by (job) (increase(lock_fallbacks_total[2m])) > 0
            or sum by (job) (increase(lock_fallbacks_total[10m] offset 10m)) > 0
          )
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} cannot use the wait queue or pub/sub"
          description: Locks are safe, but waiting is slower or less fair. The service's log has the cause.
          runbook: docs/operations.md#lockfallback
