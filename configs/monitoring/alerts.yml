# Alerts for edge-broker, for Prometheus 2.42 or later. docs/monitoring.md lists them.
# After a change, run: promtool test rules alerts.test.yml
#
# A gateway has no series while a scrape fails, which would end an alert or restart its wait. So
# the rules look back over such gaps, or keep firing for a while.
groups:
  - name: edge-broker-critical
    rules:
      - alert: EdgeNoAnswer
        expr: up{job="edge-broker"} == 0
        for: 5m
        keep_firing_for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer. Check its power and its link."

      # Without this one, a job with another name would silence EdgeNoAnswer.
      - alert: EdgeNoTargets
        expr: absent(up{job="edge-broker"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No gateway is watched. Give the scrape job the name edge-broker, and targets.

      - alert: EdgeNotStoring
        expr: last_over_time(edge_verdict[5m]) == 2
        for: 1m
        keep_firing_for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} stores no messages. Run edge-broker status there."

      # The ledger has no series before its first entry, so the first loss needs a 0 to differ from.
      - record: instance:edge_lost_records:sum
        expr: >
          sum by (job, instance) (edge_ledger_records{
            cause=~"disk_loss|undecodable|storage_full|overwritten_unread|queue_limit"})
          or max by (job, instance) (edge_up_seconds) * 0

      # The alarm lasts 15 minutes, and may be over when a gateway answers again. In that case the
      # ledger is compared with the last one before the silence.
      - alert: EdgeMessagesLost
        expr: >
          max by (job, instance) (edge_alarm{code="messages.dropped"}) > 0
          or
          instance:edge_lost_records:sum
            > last_over_time(instance:edge_lost_records:sum[7d] offset 15m)
            and on (job, instance) min_over_time(up[15m]) == 0
        keep_firing_for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has lost messages. Run edge-broker ledger there."

      # After a start, a gateway needs ten minutes to estimate its room again.
      - alert: EdgeRoomLow
        expr: last_over_time(edge_room_seconds[5m]) < 86400
        for: 5m
        keep_firing_for: 30m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has room for less than a day. Run edge-broker status there."

  - name: edge-broker-warning
    rules:
      # It counts minutes, so it also sees an alarm that comes and goes, or ends after 15 minutes.
      - alert: EdgeAlarm
        expr: count_over_time((edge_alarm{code!="messages.dropped"} > 0)[30m:1m]) >= 15
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} raises {{ $labels.code }}. Run edge-broker status there."

      - alert: EdgeRestarts
        expr: resets(edge_up_seconds[1h]) >= 3
        keep_firing_for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} started three times in an hour. Run edge-broker doctor there."

      - alert: EdgeBackupOld
        expr: last_over_time(edge_backup_age_seconds[1h]) > 2 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The last backup of {{ $labels.instance }} is older than two days."

      # A gateway that never had a backup has no age that could grow.
      - alert: EdgeBackupMissing
        expr: last_over_time(edge_verdict[1h]) unless last_over_time(edge_backup_age_seconds[1h])
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has never had a backup. Run edge-broker backup there."

      # The gateway's own alarm needs a clock that is set. This one uses the clock of Prometheus.
      - alert: EdgeCertificateEnds
        expr: >
          last_over_time(edge_certificate_end_seconds[1h]) - time() < 14 * 86400
          unless on (job, instance) max_over_time(edge_alarm{code="mqtt.certificate"}[2h]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.listener }} at {{ $labels.instance }} ends within 14 days."

      # A busy group always has some lag. This one has not read what was there 30 minutes ago. A lag
      # of 1 is the marker of a transaction, which no consumer reads.
      - alert: EdgeGroupBehind
        expr: >
          max by (job, instance, consumergroup, topic) (
            kafka_consumergroup_lag{job="edge-broker"} > 1
            and
            kafka_consumergroup_current_offset + 1
              < on (job, instance, topic, partition) group_left
              last_over_time(kafka_topic_partition_current_offset[1h] offset 30m)
          )
        keep_firing_for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} is 30 minutes behind in {{ $labels.topic }} at {{ $labels.instance }}."
