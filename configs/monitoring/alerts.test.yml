# Cases for alerts.yml: promtool test rules alerts.test.yml
#
# Each value is one minute. `stale _x9` is ten minutes of failed scrapes.
rule_files:
  - alerts.yml
evaluation_interval: 1m

tests:
  - name: silence fires after five minutes, and one answer does not end it
    interval: 1m
    input_series:
      - series: up{job="edge-broker",instance="gone"}
        values: 1 0x30
      - series: up{job="edge-broker",instance="restarted"}
        values: 1 0x2 1x30
      - series: up{job="edge-broker",instance="shaky"}
        values: 1 0x6 1 0x30
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EdgeNoAnswer",alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EdgeNoAnswer",alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{instance="gone"}', value: 1}
          - {labels: '{instance="shaky"}', value: 1}
      - expr: count by (instance) (ALERTS{alertname="EdgeNoAnswer",alertstate="firing"})
        eval_time: 9m
        exp_samples:
          - {labels: '{instance="gone"}', value: 1}
          - {labels: '{instance="shaky"}', value: 1}
      - expr: count by (instance) (ALERTS{alertname="EdgeNoTargets",alertstate="firing"})
        eval_time: 9m
        exp_samples: []

  - name: a job with another name is noticed
    interval: 1m
    input_series:
      - series: up{job="other",instance="gw"}
        values: 1x10
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EdgeNoTargets",alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{}', value: 1}

  - name: verdict 2 fires after a minute, also across a failed scrape
    interval: 1m
    input_series:
      - series: edge_verdict{job="edge-broker",instance="full"}
        values: 0 2 stale 2x5 0x10
      - series: edge_verdict{job="edge-broker",instance="starting"}
        values: 0 2 0x20
      - series: edge_verdict{job="edge-broker",instance="degraded"}
        values: 1x20
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EdgeNotStoring",alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EdgeNotStoring",alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{instance="full"}', value: 1}
      - expr: count by (instance) (ALERTS{alertname="EdgeNotStoring",alertstate="firing"})
        eval_time: 16m
        exp_samples: []

  - name: a loss fires, also the first one during a long silence, but no old or chosen one
    interval: 1m
    input_series:
      - series: edge_alarm{job="edge-broker",instance="dropping",code="messages.dropped"}
        values: 0x4 1x14 0x60
      - series: up{job="edge-broker",instance="away"}
        values: 1x4 0x39 1x60
      - series: edge_up_seconds{job="edge-broker",instance="away"}
        values: 0+60x4 stale _x39 60+60x60
      - series: edge_ledger_records{job="edge-broker",instance="away",cause="disk_loss"}
        values: _x45 7x60
      - series: up{job="edge-broker",instance="old"}
        values: 1x4 0x39 1x60
      - series: edge_up_seconds{job="edge-broker",instance="old"}
        values: 0+60x4 stale _x39 60+60x60
      - series: edge_ledger_records{job="edge-broker",instance="old",cause="disk_loss"}
        values: 7x4 stale _x39 7x60
      - series: edge_ledger_records{job="edge-broker",instance="old",cause="expired"}
        values: _x45 9x60
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EdgeMessagesLost",alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EdgeMessagesLost",alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{instance="dropping"}', value: 1}
      - expr: count by (instance) (ALERTS{alertname="EdgeMessagesLost",alertstate="firing"})
        eval_time: 46m
        exp_samples:
          - {labels: '{instance="away"}', value: 1}
      - expr: count by (instance) (ALERTS{alertname="EdgeMessagesLost",alertstate="firing"})
        eval_time: 80m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EdgeAlarm",alertstate="firing"})
        eval_time: 19m
        exp_samples: []

  - name: little room fires, and goes on firing while a restarted gateway estimates it again
    interval: 1m
    input_series:
      - series: edge_room_seconds{job="edge-broker",instance="filling"}
        values: 90000 80000x9 Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf 70000x9
      - series: edge_room_seconds{job="edge-broker",instance="burst"}
        values: Inf 500x2 900000x30
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EdgeRoomLow",alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EdgeRoomLow",alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{instance="filling"}', value: 1}
      - expr: count by (instance) (ALERTS{alertname="EdgeRoomLow",alertstate="firing"})
        eval_time: 21m
        exp_samples:
          - {labels: '{instance="filling"}', value: 1}

  - name: an alarm fires under its code, also one that ends by itself or comes and goes
    interval: 1m
    input_series:
      - series: edge_alarm{job="edge-broker",instance="gw",code="central.perhaps_twice"}
        values: 0 1x14 0x40
      - series: edge_alarm{job="edge-broker",instance="gw",code="central.unreachable"}
        values: 0 1x8 0 1x8 0x40
      - series: edge_alarm{job="edge-broker",instance="gw",code="site.away"}
        values: 0 1x9 0x40
    promql_expr_test:
      - expr: count by (instance, code) (ALERTS{alertname="EdgeAlarm",alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: count by (instance, code) (ALERTS{alertname="EdgeAlarm",alertstate="firing"})
        eval_time: 17m
        exp_samples:
          - {labels: '{instance="gw",code="central.perhaps_twice"}', value: 1}
          - {labels: '{instance="gw",code="central.unreachable"}', value: 1}
      - expr: count by (instance, code) (ALERTS{alertname="EdgeAlarm",alertstate="firing"})
        eval_time: 40m
        exp_samples: []

  - name: three starts in an hour fire, also with failed scrapes between them
    interval: 1m
    input_series:
      - series: edge_up_seconds{job="edge-broker",instance="crashing"}
        values: 9000 stale 30+60x9 stale 30+60x9 stale 30+60x9
      - series: edge_up_seconds{job="edge-broker",instance="updated"}
        values: 9000 30+60x9 30+60x30
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EdgeRestarts",alertstate="firing"})
        eval_time: 23m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EdgeRestarts",alertstate="firing"})
        eval_time: 24m
        exp_samples:
          - {labels: '{instance="crashing"}', value: 1}

  - name: a backup that is old or was never made fires (each value is half an hour)
    interval: 30m
    input_series:
      - series: edge_verdict{job="edge-broker",instance="never"}
        values: 0x60
      - series: edge_verdict{job="edge-broker",instance="old"}
        values: 0x60
      - series: edge_backup_age_seconds{job="edge-broker",instance="old"}
        values: 170000+1800x60
      - series: edge_verdict{job="edge-broker",instance="nightly"}
        values: 0x60
      - series: edge_backup_age_seconds{job="edge-broker",instance="nightly"}
        values: 0+1800x47 0+1800x12
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EdgeBackupOld",alertstate="firing"})
        eval_time: 30m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EdgeBackupOld",alertstate="firing"})
        eval_time: 1h
        exp_samples:
          - {labels: '{instance="old"}', value: 1}
      - expr: count by (instance) (ALERTS{alertname="EdgeBackupMissing",alertstate="firing"})
        eval_time: 23h
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EdgeBackupMissing",alertstate="firing"})
        eval_time: 25h
        exp_samples:
          - {labels: '{instance="never"}', value: 1}

  - name: a certificate that ends fires where the gateway does not notice it
    interval: 1m
    input_series:
      - series: edge_certificate_end_seconds{job="edge-broker",instance="no-clock"}
        values: 1000000x20
      - series: edge_certificate_end_seconds{job="edge-broker",instance="knows"}
        values: 1000000x20
      - series: edge_alarm{job="edge-broker",instance="knows",code="mqtt.certificate"}
        values: 1x20
      - series: edge_certificate_end_seconds{job="edge-broker",instance="new"}
        values: 9000000x20
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EdgeCertificateEnds",alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{instance="no-clock"}', value: 1}

  - name: a group that is 30 minutes behind fires, but no busy one and none behind a marker
    interval: 1m
    input_series:
      - series: kafka_topic_partition_current_offset{job="edge-broker",instance="gw",topic="t",partition="0"}
        values: 1000+100x60
      - series: kafka_topic_partition_current_offset{job="edge-broker",instance="gw",topic="idle",partition="0"}
        values: 50x60
      - series: kafka_consumergroup_current_offset{job="edge-broker",instance="gw",consumergroup="stuck",topic="t",partition="0"}
        values: 1000x60
      - series: kafka_consumergroup_lag{job="edge-broker",instance="gw",consumergroup="stuck",topic="t",partition="0"}
        values: 0+100x60
      - series: kafka_consumergroup_current_offset{job="edge-broker",instance="gw",consumergroup="busy",topic="t",partition="0"}
        values: 900+99x60
      - series: kafka_consumergroup_lag{job="edge-broker",instance="gw",consumergroup="busy",topic="t",partition="0"}
        values: 100+1x60
      - series: kafka_consumergroup_current_offset{job="edge-broker",instance="gw",consumergroup="done",topic="idle",partition="0"}
        values: 49x60
      - series: kafka_consumergroup_lag{job="edge-broker",instance="gw",consumergroup="done",topic="idle",partition="0"}
        values: 1x60
    promql_expr_test:
      - expr: count by (instance, consumergroup) (ALERTS{alertname="EdgeGroupBehind",alertstate="firing"})
        eval_time: 30m
        exp_samples: []
      - expr: count by (instance, consumergroup) (ALERTS{alertname="EdgeGroupBehind",alertstate="firing"})
        eval_time: 31m
        exp_samples:
          - {labels: '{instance="gw",consumergroup="stuck"}', value: 1}

  - name: an alert has its severity and says what to do
    interval: 1m
    input_series:
      - series: edge_alarm{job="edge-broker",instance="gw7:9883",code="topic.parked"}
        values: 1x20
    alert_rule_test:
      - alertname: EdgeAlarm
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: edge-broker, instance: "gw7:9883", code: topic.parked}
            exp_annotations:
              summary: gw7:9883 raises topic.parked. Run edge-broker status there.
