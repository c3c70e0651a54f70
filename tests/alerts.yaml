# `promtool test rules tests/alerts.yaml`
rule_files: [../docs/alerts.yaml]
tests:
# A healthy cluster near every limit, in which a master is down for five minutes.
- interval: 1m
  input_series:
  - {series: 'regent_status_timestamp_seconds', values: '0+60x30'}
  - {series: 'regent_check_ok{check="etcd"}', values: '1+0x20 0+0x4 1+0x4'}
  - {series: 'regent_etcd_has_quorum', values: '1+0x30'}
  - {series: 'regent_etcd_members', values: '3+0x30'}
  - {series: 'regent_etcd_members_answering', values: '3+0x20 2+0x4 3+0x4'}
  - {series: 'regent_etcd_database_bytes', values: '79+0x30'}
  - {series: 'regent_etcd_quota_bytes', values: '100+0x30'}
  - {series: 'regent_certificate_expiry_timestamp_seconds{node="m1"}', values: '1900800+0x30'}
  - {series: 'regent_ca_expiry_timestamp_seconds', values: '15638400+0x30'}
  - {series: 'regent_backup_timestamp_seconds', values: '0+0x30'}
  - {series: 'regent_backup_interval_seconds', values: '900+0x30'}
  - {series: 'regent_backup_failed_nodes', values: '0+0x30'}
  promql_expr_test:
  - {expr: 'count_over_time(ALERTS{alertstate="firing"}[30m])', eval_time: 30m, exp_samples: []}
# Everything is just beyond its limit.
- interval: 1m
  input_series:
  - {series: 'regent_status_timestamp_seconds', values: '0+0x30'}
  - {series: 'regent_check_ok{check="etcd"}', values: '0+0x30'}
  - {series: 'regent_etcd_has_quorum', values: '0+0x30'}
  - {series: 'regent_etcd_members', values: '3+0x30'}
  - {series: 'regent_etcd_members_answering', values: '2+0x30'}
  - {series: 'regent_etcd_database_bytes', values: '81+0x30'}
  - {series: 'regent_etcd_quota_bytes', values: '100+0x30'}
  - {series: 'regent_certificate_expiry_timestamp_seconds{node="m1"}', values: '1728000+0x30'}
  - {series: 'regent_ca_expiry_timestamp_seconds', values: '15465600+0x30'}
  - {series: 'regent_backup_timestamp_seconds', values: '0+0x30'}
  - {series: 'regent_backup_interval_seconds', values: '300+0x30'}
  - {series: 'regent_backup_failed_nodes', values: '1+0x30'}
  alert_rule_test:
  - alertname: RegentStatusIsOld
    eval_time: 30m
    exp_alerts:
    - exp_labels: {severity: warning}
      exp_annotations: {summary: "`regent status --prometheus` has not succeeded for 15 minutes, so the other alerts are blind."}
  - alertname: RegentCheckFails
    eval_time: 30m
    exp_alerts:
    - exp_labels: {severity: warning, check: etcd}
      exp_annotations: {summary: "The check etcd fails. Run `regent status`."}
  - alertname: RegentEtcdHasNoQuorum
    eval_time: 30m
    exp_alerts:
    - exp_labels: {severity: critical}
      exp_annotations: {summary: "etcd has no quorum. Run `regent restore --dry-run`."}
  - alertname: RegentEtcdMemberIsDown
    eval_time: 30m
    exp_alerts:
    - exp_labels: {severity: critical}
      exp_annotations: {summary: "An etcd member does not answer. Run `regent status`."}
  - alertname: RegentEtcdIsNearlyFull
    eval_time: 30m
    exp_alerts:
    - exp_labels: {severity: warning}
      exp_annotations: {summary: "etcd uses over 80 % of its quota. Run `regent etcd defrag`."}
  - alertname: RegentCertificateExpires
    eval_time: 30m
    exp_alerts:
    - exp_labels: {severity: critical, node: m1}
      exp_annotations: {summary: "A certificate on m1 expires within three weeks. Run `regent up`."}
  - alertname: RegentCaExpires
    eval_time: 30m
    exp_alerts:
    - exp_labels: {severity: warning}
      exp_annotations: {summary: "A CA expires within six months. Run `regent rotate ca`."}
  - alertname: RegentBackupIsOld
    eval_time: 30m
    exp_alerts:
    - exp_labels: {severity: critical}
      exp_annotations: {summary: "The last two backups are missing. Run `regent backup`."}
  - alertname: RegentBackupFails
    eval_time: 30m
    exp_alerts:
    - exp_labels: {severity: warning}
      exp_annotations: {summary: "A node's last backup or its upload failed. Run `regent status`."}
