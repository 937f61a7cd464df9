# Alertmanager for the alerts of mainspring.rules.yml: one page for each fault, however many nodes report it.
# The rules hold back a fault's consequences. To add this to your own file, copy the route for critical alerts.
route:
  receiver: warnings
  group_by: [cluster, namespace, alertname, kind, site]
  routes:
    - matchers: ['alertname =~ "Mainspring.*"', 'severity = "critical"']
      receiver: on-call
      # Without `instance`, so that the nodes share a page.
      group_by: [cluster, namespace, alertname, kind, name, site, alarm, link, id, listener_type, listener_name, digest]
      group_wait: 15s
      group_interval: 1m
      routes:
        # Each of these has two alerts: one on a metric, and one on the alarm.
        - matchers: ['kind =~ "cluster_node_down|disk_reserve"']
          group_by: [cluster, namespace, kind, site]

receivers:
  - name: on-call
    pagerduty_configs:
      - routing_key: INTEGRATION_KEY    # of a PagerDuty service with the Events API v2
        severity: critical
        # Only MainspringDown names a dead node. The other alerts of its page name the nodes that miss it.
        description: >-
          {{ $title := index .Alerts 0 }}{{ range .Alerts }}{{ if eq .Labels.alertname "MainspringDown" }}{{ $title = . }}{{ end }}{{ end -}}
          {{ $title.Annotations.summary }}
  - name: warnings    # add your e-mail or chat here
