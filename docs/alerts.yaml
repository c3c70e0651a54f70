# Prometheus alert rules for the metrics of `regent status --prometheus`.
groups:
- name: regent
  rules:
  - alert: RegentStatusIsOld
    expr: time() - regent_status_timestamp_seconds > 900 or absent(regent_status_timestamp_seconds)
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "`regent status --prometheus` has not succeeded for 15 minutes, so the other alerts are blind."}
  - alert: RegentCheckFails
    expr: regent_check_ok == 0
    for: 10m
    labels: {severity: warning}
    annotations: {summary: "The check {{ $labels.check }} fails. Run `regent status`."}
  - alert: RegentEtcdHasNoQuorum
    expr: regent_etcd_has_quorum == 0
    for: 1m
    labels: {severity: critical}
    annotations: {summary: "etcd has no quorum. Run `regent restore --dry-run`."}
  - alert: RegentEtcdMemberIsDown
    expr: regent_etcd_members_answering < regent_etcd_members
    for: 10m
    labels: {severity: critical}
    annotations: {summary: "An etcd member does not answer. Run `regent status`."}
  - alert: RegentEtcdIsNearlyFull
    expr: regent_etcd_database_bytes > 0.8 * regent_etcd_quota_bytes
    for: 10m
    labels: {severity: warning}
    annotations: {summary: "etcd uses over 80 % of its quota. Run `regent etcd defrag`."}
  - alert: RegentCertificateExpires
    expr: regent_certificate_expiry_timestamp_seconds - time() < 21 * 86400
    labels: {severity: critical}
    annotations: {summary: "A certificate on {{ $labels.node }} expires within three weeks. Run `regent up`."}
  - alert: RegentCaExpires
    expr: regent_ca_expiry_timestamp_seconds - time() < 180 * 86400
    labels: {severity: warning}
    annotations: {summary: "A CA expires within six months. Run `regent rotate ca`."}
  - alert: RegentBackupIsOld
    expr: time() - regent_backup_timestamp_seconds > 2 * regent_backup_interval_seconds
    for: 10m
    labels: {severity: critical}
    annotations: {summary: "The last two backups are missing. Run `regent backup`."}
  - alert: RegentBackupFails
    expr: regent_backup_failed_nodes > 0
    for: 10m
    labels: {severity: warning}
    annotations: {summary: "A node's last backup or its upload failed. Run `regent status`."}
