# Load this file beside alerts.yml if Prometheus scrapes native histograms, which
# have no _count series. The alerts and the dashboard use its results instead.
#
# It is separate because Prometheus before 2.40 and VictoriaMetrics reject a file
# that uses histogram_count.
groups:
  - name: lock_native_histograms
    rules:
      - record: lock_wait_seconds:count_rate5m
        expr: histogram_count(rate(lock_wait_seconds[5m]))
      - record: lock_wait_seconds:count_rate2m
        expr: histogram_count(rate(lock_wait_seconds[2m]))
