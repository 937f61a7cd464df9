# promtool test rules mainspring.test.yml
rule_files: [mainspring.rules.yml]
evaluation_interval: 1m
tests:
  - interval: 5m
    input_series:
      - { series: 'emqx_federation_site_complete_until_timestamp_seconds{site="basel", instance="a"}', values: "0+300x36" }
      - { series: 'emqx_federation_site_complete_until_timestamp_seconds{site="bern", instance="a"}', values: "0x36" }
      - { series: 'emqx_federation_site_action_complete_until_timestamp_seconds{site="basel", action="http:a", instance="a"}', values: "0x36" }
      - { series: 'emqx_federation_site_action_complete_until_timestamp_seconds{site="basel", action="http:b", instance="a"}', values: "0+300x27 0x3 9600+300x4" }
      - { series: 'emqx_federation_site_action_complete_until_timestamp_seconds{site="bern", action="http:a", instance="a"}', values: "0x36" }
    alert_rule_test:
      - { eval_time: 60m, alertname: MainspringSiteIncomplete }
      - eval_time: 70m
        alertname: MainspringSiteIncomplete
        exp_alerts:
          - exp_labels: { severity: warning, site: bern }
            exp_annotations:
              summary: "site bern: its data is not complete for the last hour"
              action: "`mainspring ctl federation` shows its line and its backlog"
      - { eval_time: 150m, alertname: MainspringActionIncomplete }
      - eval_time: 170m
        alertname: MainspringActionIncomplete
        exp_alerts:
          - exp_labels: { severity: warning, site: basel, action: "http:a" }
            exp_annotations:
              summary: "action http:a: its target is not known to be within two hours of site basel"
              action: "the site's page in the dashboard gives the time or why there is none; `mainspring ctl alarms list` names the action's fault"
  - interval: 1m
    input_series:
      - { series: 'emqx_federation_site_disk_total_bytes{site="basel", instance="a"}', values: "100x31" }
      - { series: 'emqx_federation_site_connected{site="basel", instance="a"}', values: "1 0x30" }
      - { series: 'emqx_federation_link_connected{link="cloud", instance="a"}', values: "1 0x30" }
      - { series: 'emqx_federation_site_backlog_age_seconds{site="basel", direction="up", instance="a"}', values: "0 1000x30" }
      - { series: 'emqx_federation_site_queue_fill_ratio{site="basel", direction="up", priority="low", instance="a"}', values: "0 0.9x30" }
      - { series: 'emqx_federation_site_dropped{site="basel", direction="up", reason="queue_full", instance="a"}', values: "0 5x30" }
      - { series: 'emqx_federation_site_rejected{site="basel", direction="up", instance="a"}', values: "0 5x30" }
      - { series: 'emqx_federation_site_disk_free_bytes{site="basel", instance="a"}', values: "50 5x30" }
      - { series: 'emqx_federation_site_cert_expiry_timestamp_seconds{site="basel", instance="a"}', values: "9999999 86400x30" }
      - { series: 'emqx_federation_site_incarnation_changes{site="basel", instance="a"}', values: "0 1x30" }
      - { series: 'emqx_federation_site_duplicates_refused{site="basel", instance="a"}', values: "0 1x30" }
    alert_rule_test:
      - { eval_time: 0m, alertname: MainspringSiteDisconnected }
      - eval_time: 10m
        alertname: MainspringSiteDisconnected
        exp_alerts:
          - exp_labels: { severity: critical, site: basel }
            exp_annotations:
              summary: "site basel is not connected"
              action: "`mainspring ctl federation` gives the reason; the site stores its messages meanwhile"
      - { eval_time: 0m, alertname: MainspringLinkDisconnected }
      - eval_time: 10m
        alertname: MainspringLinkDisconnected
        exp_alerts:
          - exp_labels: { severity: critical, link: cloud, instance: a }
            exp_annotations:
              summary: "a: link cloud is not connected"
              action: "`mainspring ctl federation` gives the reason"
      - { eval_time: 0m, alertname: MainspringSiteBacklogOld }
      - eval_time: 10m
        alertname: MainspringSiteBacklogOld
        exp_alerts:
          - exp_labels: { severity: warning, site: basel, direction: up }
            exp_annotations:
              summary: "site basel: messages have waited over 15 minutes to go up"
              action: "compare the drain rate with the traffic; raise max_rate, or send less"
      - { eval_time: 0m, alertname: MainspringSiteQueueAlmostFull }
      - eval_time: 10m
        alertname: MainspringSiteQueueAlmostFull
        exp_alerts:
          - exp_labels: { severity: warning, site: basel, direction: up, priority: low }
            exp_annotations:
              summary: "site basel: the low queue is over 80 % full"
              action: "restore the link or raise max_bytes, before publishes are refused or dropped"
      - { eval_time: 0m, alertname: MainspringSiteLosesMessages }
      - eval_time: 10m
        alertname: MainspringSiteLosesMessages
        exp_alerts:
          - exp_labels: { severity: critical, site: basel, direction: up, reason: queue_full }
            exp_annotations:
              summary: "site basel dropped messages: queue_full"
              action: "the gap records on $SYS/sites/SITE/gap say which"
      - { eval_time: 0m, alertname: MainspringSiteRejectsPublishes }
      - eval_time: 10m
        alertname: MainspringSiteRejectsPublishes
        exp_alerts:
          - exp_labels: { severity: critical, site: basel, direction: up }
            exp_annotations:
              summary: "site basel: a full queue refuses publishes"
              action: "restore the link or raise max_bytes"
      - { eval_time: 0m, alertname: MainspringSiteDiskLow }
      - eval_time: 10m
        alertname: MainspringSiteDiskLow
        exp_alerts:
          - exp_labels: { severity: warning, site: basel }
            exp_annotations:
              summary: "site basel has less than 10 % of its disk free"
              action: "free space at the site, or lower max_bytes"
      - { eval_time: 0m, alertname: MainspringSiteCertificateExpires }
      - eval_time: 10m
        alertname: MainspringSiteCertificateExpires
        exp_alerts:
          - exp_labels: { severity: warning, site: basel }
            exp_annotations:
              summary: "the certificate of site basel expires within 14 days"
              action: "replace the certfile and keyfile of its link"
      - { eval_time: 0m, alertname: MainspringSiteDiskReplaced }
      - eval_time: 10m
        alertname: MainspringSiteDiskReplaced
        exp_alerts:
          - exp_labels: { severity: warning, site: basel }
            exp_annotations:
              summary: "site basel came back with another disk"
              action: "what waited on the old disk is lost, unless that disk can be restored"
      - { eval_time: 0m, alertname: MainspringSiteNameInUse }
      - eval_time: 10m
        alertname: MainspringSiteNameInUse
        exp_alerts:
          - exp_labels: { severity: warning, site: basel }
            exp_annotations:
              summary: "a second broker connects as site basel"
              action: "give each broker its own certificate"
  - interval: 1m
    input_series:
      - { series: 'up{job="mainspring", instance="a"}', values: "1 1 0x5" }
      - { series: 'up{job="mainspring", instance="b"}', values: "1x10" }
    alert_rule_test:
      - eval_time: 2m
        alertname: MainspringDown
      - eval_time: 4m
        alertname: MainspringDown
        exp_alerts:
          - exp_labels: { severity: critical, kind: cluster_node_down, job: mainspring, instance: a }
            exp_annotations:
              summary: "a does not answer"
              action: "`kubectl describe pod` or `systemctl status mainspring` says why"
  - interval: 1m
    input_series:
      - { series: 'emqx_live_connections_count{instance="a"}', values: "1000x10 400x10" }
      - { series: 'emqx_live_connections_count{instance="small"}', values: "10x10 1x10" }
      - { series: 'emqx_live_connections_count{instance="full"}', values: "960x20" }
      - { series: 'emqx_vm_max_fds{instance="full"}', values: "1024x20" }
      - { series: 'emqx_vm_max_fds{instance="a"}', values: "1048576x20" }
    alert_rule_test:
      - eval_time: 9m
        alertname: MainspringConnectionsLost
      - eval_time: 13m
        alertname: MainspringConnectionsLost
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "a has lost more than half of its clients"
              action: "look for a drain, a failed load balancer or network, or an expired certificate"
      - eval_time: 6m
        alertname: MainspringDescriptorsShort
        exp_alerts:
          - exp_labels: { severity: critical, instance: full }
            exp_annotations:
              summary: "full is about to run out of descriptors"
              action: "LimitNOFILE in its unit; `mainspring ctl doctor` says how many"
  - interval: 1m
    input_series:
      - { series: 'emqx_delivery_lost{instance="a"}', values: "0x20 1x40" }
      - { series: 'emqx_delivery_lost{instance="b"}', values: "0x60" }
      - { series: 'emqx_alarms_active{instance="a",name="messages_lost"}', values: "_x21 1x40" }
    promql_expr_test:
      - eval_time: 30m
        expr: count by (instance) (ALERTS{alertname="MainspringMessagesDropped",alertstate="firing"})
        exp_samples: [{ labels: '{instance="a"}', value: 1 }]
      - eval_time: 60m
        expr: count by (severity) (ALERTS{kind="messages_lost",alertstate="firing"})
        exp_samples: [{ labels: '{severity="critical"}', value: 1 }]
  # A further receiver makes a new alert. A dead target makes one, unless another action stalls too.
  - interval: 1m
    input_series:
      - { series: 'emqx_alarms_active{instance="a",name="messages_lost"}', values: "1x20" }
      - { series: 'emqx_messages_lost_receiver{instance="a",digest="7"}', values: "1x9 stale" }
      - { series: 'emqx_messages_lost_receiver{instance="a",digest="600"}', values: "_x10 1x10" }
      - { series: 'emqx_alarms_active{instance="a",name="connector:http:c"}', values: "1x20" }
      - { series: 'emqx_alarms_active{instance="a",name="action:http:x"}', values: "1x20" }
      - { series: 'emqx_alarms_of_dead_targets{instance="a",name="action:http:x"}', values: "1x20" }
      - { series: 'emqx_alarms_active{instance="a",name="action_stalled"}', values: "1x9 2x10" }
      - { series: 'emqx_alarms_of_dead_targets{instance="a",name="action_stalled"}', values: "1x20" }
    promql_expr_test:
      - eval_time: 5m
        expr: count by (name, digest) (ALERTS{severity="critical",alertstate="firing"})
        exp_samples: [{ labels: '{name="messages_lost",digest="7"}', value: 1 }, { labels: '{name="connector:http:c"}', value: 1 }]
      - eval_time: 15m
        expr: count by (name, digest) (ALERTS{severity="critical",alertstate="firing"})
        exp_samples: [{ labels: '{name="messages_lost",digest="600"}', value: 1 }, { labels: '{name="connector:http:c"}', value: 1 },
                      { labels: '{name="action_stalled"}', value: 1 }]
  # A target that comes and goes does not hide its stalled action, also beside an unrelated dead source.
  - interval: 1m
    input_series:
      - { series: 'emqx_alarms_active{instance="a",name="connector:http:c"}', values: "1 0 1 0 1 0" }
      - { series: 'emqx_alarms_active{instance="a",name="action_stalled"}', values: "1x5" }
      - { series: 'emqx_alarms_of_dead_targets{instance="a",name="action_stalled"}', values: "1 stale 1 stale 1 stale" }
      - { series: 'emqx_alarms_active{instance="b",name="connector:http:c"}', values: "1 0 1 0 1 0" }
      - { series: 'emqx_alarms_active{instance="b",name="action_stalled"}', values: "1x5" }
      - { series: 'emqx_alarms_of_dead_targets{instance="b",name="action_stalled"}', values: "1 stale 1 stale 1 stale" }
      - { series: 'emqx_alarms_active{instance="b",name="source:mqtt:old"}', values: "1x5" }
    promql_expr_test:
      - eval_time: 4m
        expr: count by (name) (ALERTS{severity="critical",alertstate="firing"})
        exp_samples: [{ labels: '{name="action_stalled"}', value: 2 }, { labels: '{name="source:mqtt:old"}', value: 1 }]
  # A dead target makes one alert, also when a second action stalls later, and when the actions recover after the target.
  - interval: 15s
    input_series:
      - { series: 'emqx_alarms_active{instance="a",name="connector:http:c"}', values: "1x40 stale" }
      - { series: 'emqx_alarms_active{instance="a",name="action_stalled"}', values: "0x3 1x16 2x21 0x20" }
      - { series: 'emqx_alarms_of_dead_targets{instance="a",name="action_stalled"}', values: "_x4 1x16 2x19 stale" }
    promql_expr_test:
      - eval_time: 15m
        expr: group by (name) (count_over_time(ALERTS{severity="critical",alertstate="firing"}[15m]))
        exp_samples: [{ labels: '{name="connector:http:c"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'emqx_delivery_dropped_queue_full{instance="a"}', values: "0+120x20" }
      - { series: 'emqx_delivery_dropped_expired{instance="a"}', values: "0x20" }
      - { series: 'emqx_delivery_dropped_quota{instance="a"}', values: "0x20" }
      - { series: 'emqx_delivery_dropped_retention{instance="a"}', values: "0x20" }
      - { series: 'emqx_delivery_dropped_session_ended{instance="a"}', values: "0x20" }
      - { series: 'emqx_messages_dropped_not_authorized{instance="a"}', values: "0+60x20" }
      - { series: 'emqx_mqueue_messages{instance="a"}', values: "9000+200x40" }
      - { series: 'emqx_durable_backlog_age_seconds{instance="a"}', values: "431200+60x40" }
      - { series: 'emqx_durable_disk_full{instance="a"}', values: "0x5 1x5" }
    alert_rule_test:
      - eval_time: 12m
        alertname: MainspringMessagesDropped
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "a drops 2 messages a second that sessions were owed"
              action: "clients that are slow or away: GET /api/v5/clients, send_msg.dropped"
      - eval_time: 15m
        alertname: MainspringPublishesDenied
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "a denies 1 publishes a second"
              action: "`mainspring ctl refusals` names the clients and their topics"
      - eval_time: 10m
        alertname: MainspringBacklogAges
      - eval_time: 20m
        alertname: MainspringBacklogAges
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "a: messages have waited five days for a durable session; an MQTT 3 session ends after seven"
              action: "`mainspring ctl data backlogs` names the filter and its client"
      - eval_time: 30m
        alertname: MainspringConsumersLag
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "a: 15k messages wait for subscribers"
              action: "`mainspring ctl data backlogs`, or mqueue_len in GET /api/v5/clients; speed those clients up, or share their subscription"
      - eval_time: 4m
        alertname: MainspringDiskFull
      - eval_time: 7m
        alertname: MainspringDiskFull
        exp_alerts:
          - exp_labels: { severity: critical, kind: disk_reserve, instance: a }
            exp_annotations:
              summary: "a refuses durable messages: the volume is full up to durable.disk_reserve"
              action: "enlarge the volume, or remove the largest backlog"
  - interval: 1m
    input_series:    # the clock of a test begins at 0
      - { series: 'emqx_cert_expiry_at{instance="a", listener_type="ssl", listener_name="default"}', values: "864000x10" }
      - { series: 'emqx_cert_expiry_at{instance="a", listener_type="wss", listener_name="default"}', values: "8640000x10" }
      - { series: 'emqx_authentication_failure{instance="a"}', values: "0+300x20" }
    alert_rule_test:
      - eval_time: 0m
        alertname: MainspringCertificateExpires
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, listener_type: ssl, listener_name: default }
            exp_annotations:
              summary: "The certificate of ssl:default on a expires in 10d 0h 0m 0s"
              action: "replace the listener's files; the node reloads them"
      - eval_time: 0m
        alertname: MainspringCertificateExpired
      - eval_time: 12m
        alertname: MainspringAuthenticationFails
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "a refuses 5 logins a second"
              action: "its log says who; emqx_authentication_refused_* say why"
  - interval: 1m
    input_series:
      - { series: 'emqx_rule_matched{id="plc", instance="a"}', values: "0+60x10" }
      - { series: 'emqx_rule_failed_exception{id="plc", instance="a"}', values: "0+60x10" }
      - { series: 'emqx_rule_matched{id="panel", instance="a"}', values: "0+60x10" }
      - { series: 'emqx_rule_failed_exception{id="panel", instance="a"}', values: "0+1x10" }
    alert_rule_test:
      - eval_time: 8m
        alertname: MainspringRuleFailsMostly
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, id: plc }
            exp_annotations:
              summary: "a: rule plc fails for most of its messages"
              action: "GET /api/v5/rules/ID/metrics has reasons and examples; correct the rule or the device"
  - interval: 1m
    input_series:
      - { series: 'emqx_durable_backlog_messages{instance="stuck"}', values: "3100x30" }
      - { series: 'emqx_durable_backlog_age_seconds{instance="stuck"}', values: "0+60x30" }
      - { series: 'emqx_durable_backlog_messages{instance="busy"}', values: "3100x30" }
      - { series: 'emqx_durable_backlog_age_seconds{instance="busy"}', values: "1x30" }
    alert_rule_test:
      - eval_time: 20m
        alertname: MainspringConsumersLag
        exp_alerts:
          - exp_labels: { severity: warning, instance: stuck }
            exp_annotations:
              summary: "stuck: 3.1k messages wait for subscribers"
              action: "`mainspring ctl data backlogs`, or mqueue_len in GET /api/v5/clients; speed those clients up, or share their subscription"
  # A consequence fires when it outlasts its cause, or belongs to another cluster.
  - interval: 1m
    input_series:
      - { series: 'emqx_alarms_active{cluster="west", instance="a", name="disk_reserve"}', values: "1x5 0x20" }
      - { series: 'emqx_alarms_active{cluster="west", instance="b", name="action_queue_full"}', values: "1x26" }
      - { series: 'emqx_alarms_active{cluster="west", instance="b", name="action_dropping"}', values: "1x10 0x15" }
      - { series: 'emqx_alarms_active{cluster="west", instance="a", name="disk_dropping"}', values: "1x6 0x19" }
      - { series: 'emqx_alarms_active{cluster="east", instance="c", name="action_dropping"}', values: "1x3 0x22" }
      - { series: 'emqx_alarms_active{cluster="east", instance="c", name="disk_dropping"}', values: "1x3 0x22" }
      - { series: 'emqx_federation_site_alarm{site="basel", alarm="disk_reserve"}', values: "1x5 0x20" }
      - { series: 'emqx_federation_site_alarm{site="basel", alarm="federation_queue_full/cloud"}', values: "1x5 0x20" }
    promql_expr_test:
      - expr: count by (instance, site, kind) (max_over_time(ALERTS{alertstate="firing"}[5m]))
        eval_time: 5m
        exp_samples:
          - { labels: '{instance="a", kind="disk_reserve"}', value: 1 }
          - { labels: '{instance="c", kind="action_dropping"}', value: 1 }
          - { labels: '{instance="c", kind="disk_dropping"}', value: 1 }
          - { labels: '{site="basel", kind="disk_reserve"}', value: 1 }
      - expr: count by (instance, site, kind) (max_over_time(ALERTS{alertstate="firing"}[13m]))
        eval_time: 20m
        exp_samples: [{ labels: '{instance="b", kind="action_queue_full"}', value: 1 }]
