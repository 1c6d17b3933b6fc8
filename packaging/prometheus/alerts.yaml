# Alert rules for a cluster: data loss and outages, current or one failure away.
#
# tnode help reference/alarms explains each rule and has the scrape configuration: the data
# hosts as job "tnode", the arbitrator as job "tarbitrator". Every data host exports the
# alarms of the whole cluster, so "without (instance)" merges them into one alert.
# If clusters share a Prometheus server, give each a "cluster" label.
groups:
  - name: tarbitrator
    rules:
      - alert: CriticalAlarm
        expr: max without (instance) (tnode_alarm{level="critical"}) == 1
        labels: {severity: critical}
        annotations: &alarm
          summary: "{{ $labels.object }}: {{ $labels.code }}"
          description: "Run tnode status on a data host for the cause and the remedy."
          runbook: "tnode help reference/alarms#{{ $labels.code | toLower }}"
      - alert: WarningAlarm
        expr: max without (instance) (tnode_alarm{level="warning"}) == 1
        labels: {severity: warning}
        annotations: *alarm
      - alert: LastingNotice
        expr: max without (instance) (tnode_alarm{level="notice"}) == 1
        for: 1h
        labels: {severity: info}
        annotations: *alarm

      # These report what no alarm of a data host can.
      - alert: AllHostsDown
        expr: max without (instance) (up{job="tnode"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "no data host is reachable: the cluster may be down, and its alarms cannot be collected"
          description: "Check that tnode is running on the data hosts and that Prometheus can reach them."
          runbook: "tnode help reference/alarms#allhostsdown"
      - alert: StatementsFail
        expr: >-
          sum without (instance) (increase(tnode_statements_unserved_total[5m])) > 0
          unless on (job, cluster) tnode_alarm{code=~"NO_MASTER|CUT_OFF|DISK_FULL|DISK_HUNG|WRITES_BLOCKED"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "statements fail repeatedly, and no alarm explains the failures"
          description: "Check the client logs for the error message."
          runbook: "tnode help reference/alarms#statementsfail"
      - alert: DiskFullInFourDays
        expr: >-
          predict_linear(tnode_disk_free_bytes[6h], 4 * 86400) < tnode_disk_needed_bytes
          and tnode_disk_free_bytes < 0.5 * tnode_disk_size_bytes
          unless on (job, cluster) tnode_alarm{code=~"DISK_FULL|DISK_NEARLY_FULL"}
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will reject writes within four days if its disk keeps filling at this rate"
          description: "{{ $value | humanize1024 }}B would be free in four days. Enlarge the disk, or shorten the KEEP of a database."
          runbook: "tnode help reference/alarms#diskfullinfourdays"
      - alert: ArbitratorDiskFull
        expr: tarbitrator_disk_full == 1
        labels: {severity: warning}
        annotations:
          summary: "the arbitrator's disk is full: it still votes, but would be unable to reinitialize its data directory"
          description: "Free space on the disk of {{ $labels.instance }}, but delete nothing in its data directory."
          runbook: "tnode help reference/alarms#arbitratordiskfull"
