rule_files: [RULES]
tests:
  # One host that does not answer is the other's to report; none is ours.
  - interval: 15s
    input_series:
      - {series: 'up{job="tnode",instance="a"}', values: '1x19 0x40'}
      - {series: 'up{job="tnode",instance="b"}', values: '1x39 0x20'}
    alert_rule_test:
      - {alertname: AllHostsDown, eval_time: 9m}
      - alertname: AllHostsDown
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: tnode}
            exp_annotations:
              summary: "no data host is reachable: the cluster may be down, and its alarms cannot be collected"
              description: "Check that tnode is running on the data hosts and that Prometheus can reach them."
              runbook: "tnode help reference/alarms#allhostsdown"

  # Refusals that go on, without an alarm and with one.
  - interval: 1m
    input_series:
      - {series: 'tnode_statements_unserved_total{job="tnode",instance="a"}', values: '0x5 1+1x20'}
    promql_expr_test:
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 7m}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{alertname="StatementsFail"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'tnode_statements_unserved_total{job="tnode",instance="a"}', values: '0+1x20'}
      - {series: 'tnode_alarm{job="tnode",instance="b",code="NO_MASTER",level="critical",object="cluster"}', values: '1x20'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{alertname="CriticalAlarm"}', value: 1}]

  # 100 GB of which 40 are free: 0.2 GB an hour are well, 1 GB is not. A disk that is
  # still nearly empty fills as it is first used.
  - interval: 5m
    input_series:
      - {series: 'tnode_disk_size_bytes{job="tnode",instance="slow"}', values: '100000000000x120'}
      - {series: 'tnode_disk_needed_bytes{job="tnode",instance="slow"}', values: '200000000x120'}
      - {series: 'tnode_disk_free_bytes{job="tnode",instance="slow"}', values: '40000000000-16500000x120'}
      - {series: 'tnode_disk_size_bytes{job="tnode",instance="fast"}', values: '100000000000x120'}
      - {series: 'tnode_disk_needed_bytes{job="tnode",instance="fast"}', values: '200000000x120'}
      - {series: 'tnode_disk_free_bytes{job="tnode",instance="fast"}', values: '40000000000-83000000x120'}
      - {series: 'tnode_disk_size_bytes{job="tnode",instance="new"}', values: '100000000000x120'}
      - {series: 'tnode_disk_needed_bytes{job="tnode",instance="new"}', values: '200000000x120'}
      - {series: 'tnode_disk_free_bytes{job="tnode",instance="new"}', values: '99000000000-250000000x120'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 9h
        exp_samples: [{labels: '{alertname="DiskFullInFourDays",instance="fast"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'tarbitrator_disk_full{job="tarbitrator",instance="w"}', values: '0x5 1x5'}
    promql_expr_test:
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 4m}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples: [{labels: '{alertname="ArbitratorDiskFull"}', value: 1}]
