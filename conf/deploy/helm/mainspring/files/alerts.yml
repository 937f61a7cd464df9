# Alerts for Mainspring. docs/operate/monitoring.md has the prometheus.yml that goes with them.
#
# `promtool test rules mainspring.test.yml` shows the first group at work. Rates and shares are starting points.
#
# The consequences of a lost majority or a full disk do not fire while their cause does, and alertmanager.yml makes one page of
# the rest. If you watch several clusters, or gateways, give each its own value of the label `cluster` or `namespace`.
groups:
  - name: mainspring
    rules:
      # --- the node and its clients
      - alert: MainspringDown
        expr: up{job="mainspring"} == 0 unless on (job, cluster, namespace) emqx_alarms_active{name="cluster_no_quorum"} > 0
        for: 1m
        labels: { severity: critical, kind: cluster_node_down }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          action: "`kubectl describe pod` or `systemctl status mainspring` says why"
      - alert: MainspringRestarted
        expr: emqx_vm_uptime_ms < 300000 and on (instance) count_over_time(emqx_vm_uptime_ms[15m]) > 20
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.instance }} was started again"
          action: "if it was not planned, read the end of the previous log, and look for an out-of-memory kill"
      - alert: MainspringConnectionsLost
        expr: emqx_live_connections_count < 0.5 * max_over_time(emqx_live_connections_count[15m]) and max_over_time(emqx_live_connections_count[15m]) > 100
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has lost more than half of its clients"
          action: "look for a drain, a failed load balancer or network, or an expired certificate"
      - alert: MainspringDescriptorsShort
        expr: emqx_live_connections_count > 0.8 * emqx_vm_max_fds
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is about to run out of descriptors"
          action: "LimitNOFILE in its unit; `mainspring ctl doctor` says how many"
      - alert: MainspringMemoryHigh
        expr: emqx_memory_resident_bytes > 0.8 * emqx_vm_total_memory
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses four fifths of the machine's memory"
          action: "raise the memory limit, or add nodes"
      # --- messages
      - alert: MainspringMessagesDropped
        expr: rate(emqx_delivery_dropped_queue_full[5m]) + rate(emqx_delivery_dropped_expired[5m]) + rate(emqx_delivery_dropped_quota[5m]) + rate(emqx_delivery_dropped_retention[5m]) + rate(emqx_delivery_dropped_session_ended[5m]) > 1 or rate(emqx_delivery_lost[15m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} drops {{ $value | humanize }} messages a second that sessions were owed"
          action: "clients that are slow or away: GET /api/v5/clients, send_msg.dropped"
      - alert: MainspringPublishesDenied
        expr: rate(emqx_messages_dropped_not_authorized[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} denies {{ $value | humanize }} publishes a second"
          action: "`mainspring ctl refusals` names the clients and their topics"
      - alert: MainspringConsumersLag
        expr: >-
          emqx_mqueue_messages > 10000 and deriv(emqx_mqueue_messages[15m]) > 0
          or emqx_durable_backlog_messages > 1000 and emqx_durable_backlog_age_seconds > 60
          or emqx_durable_backlog_messages > 0 and emqx_durable_backlog_age_seconds > 3600
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanize }} messages wait for subscribers"
          action: "`mainspring ctl data backlogs`, or mqueue_len in GET /api/v5/clients; speed those clients up, or share their subscription"
      - alert: MainspringBacklogAges
        expr: emqx_durable_backlog_age_seconds > 5 * 86400
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: messages have waited five days for a durable session; an MQTT 3 session ends after seven"
          action: "`mainspring ctl data backlogs` names the filter and its client"
      - alert: MainspringBacklogGrows
        expr: predict_linear(emqx_durable_kept_bytes[1h], 86400) > 2 * emqx_durable_kept_bytes and emqx_durable_kept_bytes > 1e9
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps {{ $value | humanize1024 }}B for sessions that are away by tomorrow"
          action: "end abandoned sessions, or enlarge the volume"
      # --- disk
      - alert: MainspringDiskFull
        expr: emqx_durable_disk_full == 1
        labels: { severity: critical, kind: disk_reserve }
        annotations:
          summary: "{{ $labels.instance }} refuses durable messages: the volume is full up to durable.disk_reserve"
          action: "enlarge the volume, or remove the largest backlog"
      - alert: MainspringDiskSlow
        expr: histogram_quantile(0.99, rate(emqx_durable_sync_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: one sync of the disk in a hundred takes {{ $value | humanizeDuration }}"
          action: "use a faster disk; every durable acknowledgement waits for it"
      # --- certificates
      - alert: MainspringCertificateExpires
        expr: emqx_cert_expiry_at - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.listener_type }}:{{ $labels.listener_name }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          action: "replace the listener's files; the node reloads them"
      - alert: MainspringCertificateExpired
        expr: emqx_cert_expiry_at - time() < 86400
        labels: { severity: critical }
        annotations:
          summary: "The certificate of {{ $labels.listener_type }}:{{ $labels.listener_name }} on {{ $labels.instance }} is over, or will be tomorrow"
          action: "replace the listener's files; the node reloads them"
      # --- who may come in
      - alert: MainspringAuthenticationFails
        expr: rate(emqx_authentication_failure[5m]) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanize }} logins a second"
          action: "its log says who; emqx_authentication_refused_* say why"
      - alert: MainspringAuthenticationServerGone
        expr: rate(emqx_authentication_refused_backend_failed[5m]) + rate(emqx_authentication_refused_backend_timeout[5m]) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot ask a server who its clients are"
          action: "restore the server that `mainspring ctl alarms list` names"
      # --- rules and connectors
      - alert: MainspringRuleFailsMostly
        expr: rate(emqx_rule_failed_exception[5m]) > 0.5 * rate(emqx_rule_matched[5m])
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }}: rule {{ $labels.id }} fails for most of its messages"
          action: "GET /api/v5/rules/ID/metrics has reasons and examples; correct the rule or the device"
      # --- federation; every node reports every site
      - alert: MainspringSiteDisconnected
        expr: >-
          max by (site) (emqx_federation_site_connected
          unless on (job, cluster, namespace) emqx_alarms_active{name="cluster_no_quorum"} > 0) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "site {{ $labels.site }} is not connected"
          action: "`mainspring ctl federation` gives the reason; the site stores its messages meanwhile"
      - alert: MainspringLinkDisconnected
        expr: emqx_federation_link_connected == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }}: link {{ $labels.link }} is not connected"
          action: "`mainspring ctl federation` gives the reason"
      - alert: MainspringSiteBacklogOld
        expr: max by (site, direction) (emqx_federation_site_backlog_age_seconds) > 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "site {{ $labels.site }}: messages have waited over 15 minutes to go {{ $labels.direction }}"
          action: "compare the drain rate with the traffic; raise max_rate, or send less"
      - alert: MainspringSiteIncomplete
        expr: time() - max by (site) (emqx_federation_site_complete_until_timestamp_seconds) > 3600
        labels: { severity: warning }
        annotations:
          summary: "site {{ $labels.site }}: its data is not complete for the last hour"
          action: "`mainspring ctl federation` shows its line and its backlog"
      - alert: MainspringActionIncomplete
        # An action for files sends one for each period, which is an hour by default. An unknown time is 0, as while a rule is disabled.
        expr: >-
          max by (site) (emqx_federation_site_complete_until_timestamp_seconds) - on (site) group_right
          max by (site, action) (emqx_federation_site_action_complete_until_timestamp_seconds) > 7200
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "action {{ $labels.action }}: its target is not known to be within two hours of site {{ $labels.site }}"
          action: "the site's page in the dashboard gives the time or why there is none; `mainspring ctl alarms list` names the action's fault"
      - alert: MainspringSiteQueueAlmostFull
        expr: max by (site, direction, priority) (emqx_federation_site_queue_fill_ratio) > 0.8
        labels: { severity: warning }
        annotations:
          summary: "site {{ $labels.site }}: the {{ $labels.priority }} queue is over 80 % full"
          action: "restore the link or raise max_bytes, before publishes are refused or dropped"
      - alert: MainspringSiteLosesMessages
        expr: max by (site, direction, reason) (increase(emqx_federation_site_dropped{reason!="superseded"}[15m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "site {{ $labels.site }} dropped messages: {{ $labels.reason }}"
          action: "the gap records on $SYS/sites/SITE/gap say which"
      - alert: MainspringSiteRejectsPublishes
        expr: >-
          max by (site, direction) (increase(emqx_federation_site_rejected[15m])) > 0
          unless on (site) max_over_time(emqx_federation_site_alarm{alarm="disk_reserve"}[16m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "site {{ $labels.site }}: a full queue refuses publishes"
          action: "restore the link or raise max_bytes"
      - alert: MainspringSiteDiskLow
        expr: min by (site) (emqx_federation_site_disk_free_bytes / emqx_federation_site_disk_total_bytes) < 0.1
        labels: { severity: warning }
        annotations:
          summary: "site {{ $labels.site }} has less than 10 % of its disk free"
          action: "free space at the site, or lower max_bytes"
      - alert: MainspringSiteCertificateExpires
        expr: min by (site) (emqx_federation_site_cert_expiry_timestamp_seconds) - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "the certificate of site {{ $labels.site }} expires within 14 days"
          action: "replace the certfile and keyfile of its link"
      - alert: MainspringSiteDiskReplaced
        expr: max by (site) (increase(emqx_federation_site_incarnation_changes[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: "site {{ $labels.site }} came back with another disk"
          action: "what waited on the old disk is lost, unless that disk can be restored"
      - alert: MainspringSiteNameInUse
        expr: max by (site) (increase(emqx_federation_site_duplicates_refused[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "a second broker connects as site {{ $labels.site }}"
          action: "give each broker its own certificate"
  # `./dev docs` generates the rest of this file from broker/lib/base/alarms.def.
  - name: mainspring-alarms
    rules:
      - { alert: MainspringQuorumLost, for: 30s, labels: { severity: critical, kind: cluster_no_quorum }, expr: 'emqx_alarms_active{name=~"(cluster_no_quorum)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }}: Raft groups have no leader, so durable messages and sessions wait", action: "`ctl cluster nodes` names the groups and their voters. Start the stopped nodes with their volumes. If a majority of the volumes is lost, run `ctl cluster recover`, or import an export." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: cluster_node_down }, expr: 'emqx_alarms_active{name=~"(cluster_node_down)([/:].*)?"} > 0 unless on (job, cluster, namespace) emqx_alarms_active{name=~"cluster_no_quorum|disk_reserve"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Repair the fault that the alarm names, or find out why the node does not run; on Kubernetes, with `kubectl describe pod`. If it is lost, run `ctl cluster force-leave NODE`." } }
      - { alert: MainspringTooFewVoters, for: 1m, labels: { severity: warning, kind: cluster_too_few_voters }, expr: 'emqx_alarms_active{name=~"(cluster_too_few_voters)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }}: Raft groups have too few up-to-date voters", action: "Start the missing node, or wait for the copies; `cluster.link.catch_up_rate` limits them. Stop no node unless `ctl cluster can-stop` agrees." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: cluster_node_behind }, expr: 'emqx_alarms_active{name=~"(cluster_node_behind)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The node is catching up, or its disk is too slow. Restart no other node until the alarm clears." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: cluster_node_unhealthy }, expr: 'emqx_alarms_active{name=~"(cluster_node_unhealthy)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The message names the fault (manual: deploy/clustering.md#node-health). Check that node's volume, network, clock or listener; it returns by itself." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: cluster_tables_stale }, expr: 'emqx_alarms_active{name=~"(cluster_tables_stale)([/:].*)?"} > 0 unless on (job, cluster, namespace) emqx_alarms_active{name=~"cluster_no_quorum|disk_reserve"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The node has reached no majority for `cluster.max_tables_age`, and refuses logins. Restore its network, or the quorum." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: disk_stalled }, expr: 'emqx_alarms_active{name=~"(disk_stalled)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Messages that need the disk are refused. Writes to the volume do not return. Check the disk and its attachment." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: disk_failed }, expr: 'emqx_alarms_active{name=~"(disk_failed)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Messages that need the disk are refused. An edge broker cannot write to its disk (manual: deploy/edge.md#full-and-failing-disks), and stores nothing. Repair the volume; the broker then restarts by itself." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: disk_failed_memory }, expr: 'emqx_alarms_active{name=~"(disk_failed_memory)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Messages that need the disk are refused. Since the write error, changes have filled a quarter or more of the memory that may hold them. The process ends when it is full. Repair the volume now." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: time_unknown }, expr: 'emqx_alarms_active{name=~"(time_unknown)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The clock of a single broker is not set, or is behind its data (manual: operate/durability.md#steps-of-the-clock). Repair time synchronisation." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: cluster_clock_skew }, expr: 'emqx_alarms_active{name=~"(cluster_clock_skew)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Repair time synchronisation on that node's machine. Its TLS certificate checks depend on it." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: cluster_duplicate_name }, expr: 'emqx_alarms_active{name=~"(cluster_duplicate_name)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "A command that names a node can reach the wrong one, and the nodes cannot compare their settings. Give each node its own `node.name`, and restart the nodes one at a time. In a container, set `EMQX_NODE__NAME`. `ctl cluster nodes` has their addresses." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: cluster_leaders_uneven }, expr: 'emqx_alarms_active{name=~"(cluster_leaders_uneven)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "It clears when all nodes run and have caught up. If it stays, look for a node that is drained or behind." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: cluster_shard_dominates }, expr: 'emqx_alarms_active{name=~"(cluster_shard_dominates)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "More nodes do not help. Give the three nodes of that shard faster cores or a higher CPU limit, or place the topics otherwise (manual: deploy/clustering.md#topics-and-shards) in a new cluster." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: cluster_foreign_peer }, expr: 'emqx_alarms_active{name=~"(cluster_foreign_peer)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Clients may be split between two clusters. A node has the volume of another cluster. Save that volume if you need it, then start the node with an empty one." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: cluster_store_replaced }, expr: 'emqx_alarms_active{name=~"(cluster_store_replaced)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The node has fetched a new copy. Check the disk, then delete the `store.damaged-*` directory that the alarm names." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: cluster_change_incomplete }, expr: 'emqx_alarms_active{name=~"(cluster_change_incomplete)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The nodes differ in a trace or a log level. On the nodes that the alarm names, repeat the change with `ctl` and `--here`, or undo it on the others. The alarm clears when all nodes answer and agree." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: api_key_file_outdated }, expr: 'emqx_alarms_active{name=~"(api_key_file_outdated)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "This node's API key file adds and removes no key. Give the node the `api_key.bootstrap_file` of the other nodes, or give the key a new secret, and reload." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: cluster_settings_not_applied }, expr: 'emqx_alarms_active{name=~"(cluster_settings_not_applied)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "This node runs with older settings than the other nodes. If the new ones guard access, it refuses new clients. Repair what the alarm names on this node, or undo the change on another one. The node tries again every five seconds." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: cluster_nodes_differ }, expr: 'emqx_alarms_active{name=~"(cluster_nodes_differ)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Clients are treated differently, depending on their node. Give the named nodes the same section or file (manual: deploy/clustering.md#keep-the-nodes-alike) as the others, and reload them. `ctl conf cluster_sync status` lists the keys. Start or stop a listener there with `ctl listeners` and `--here`." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: disk_filling }, expr: 'emqx_alarms_active{name=~"(disk_filling)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Durable publishes will be refused in the time that the alarm gives. `ctl data backlogs` lists the largest backlogs. Remove one (manual: operate/durability.md#a-disk-that-fills), or enlarge the volume." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: disk_reserve }, expr: 'emqx_alarms_active{name=~"(disk_reserve)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Durable publishes are refused. `ctl data backlogs` lists the largest backlogs. Remove one (manual: operate/durability.md#a-disk-that-fills), or enlarge the volume; on Kubernetes, raise `persistence.size` (manual: deploy/kubernetes.md#size)." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: state_memory_full }, expr: 'emqx_alarms_active{name=~"(state_memory_full)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "New state of the kind in the alarm's name is refused. What exists keeps working. Remove some of it (manual: operate/state-in-memory.md), or give the node more memory." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: disk_low }, expr: 'emqx_alarms_active{name=~"(disk_low)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "A gateway has little room for the messages of offline sessions. Delete other files from the volume, remove a backlog (manual: operate/durability.md#a-disk-that-fills), or enlarge the volume." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: offline_backlog }, expr: 'emqx_alarms_active{name=~"(offline_backlog)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "A gateway stores no more QoS 0 messages for offline sessions, and may later drop their oldest messages. Let the subscribers of the filter catch up. If a client that the alarm names will not return (manual: deploy/edge.md#forgotten-sessions), `ctl clients kick` deletes its session and its messages." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: disk_dropping }, expr: 'emqx_alarms_active{name=~"(disk_dropping)([/:].*)?"} > 0 unless on (job, cluster, namespace) max_over_time(emqx_alarms_active{name=~"disk_reserve"}[6m]) > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "An offline session, or an unread stream or queue that a subscription created, loses its oldest messages to a short disk: those older than a day, or any where `durable_sessions.overflow` isolates. Let the subscribers of the filter catch up, or enlarge the volume. If a client that the alarm names will not return, `ctl clients kick` deletes its session and its messages." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: disk_copy_waits }, expr: 'emqx_alarms_active{name=~"(disk_copy_waits)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "A shard has fewer copies than it should, because another does not fit on this node. Remove a backlog (manual: operate/durability.md#a-disk-that-fills), or enlarge the volume." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: store_damaged }, expr: 'emqx_alarms_active{name=~"(store_damaged)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "What was damaged (manual: operate/durability.md#damaged-data) and had no spare copy is lost. The log says what was restored or set aside. After `access_changes_may_be_lost`, repeat the last changes of users, bans and settings. Check the disk, and then delete the directory that the alarm names." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: backlog_old }, expr: 'emqx_alarms_active{name=~"(backlog_old)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "A subscriber will lose messages when its session or their retention period ends, or the disk is short. Let the subscriber catch up, or raise its expiry or `durable_sessions.message_retention_period` (manual: operate/durability.md#storage-limits). If a client that the alarm names will not return, `ctl clients kick` deletes its session and its messages." } }
      - { alert: MainspringAlarm, for: 0m, labels: { severity: critical, kind: messages_lost }, expr: 'emqx_messages_lost_receiver * ignoring (name, digest) group_left (name) (emqx_alarms_active{name=~"(messages_lost)([/:].*)?"} > 0) or ignoring (digest) emqx_alarms_active{name=~"(messages_lost)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The named receivers will never get some acknowledged messages. After a crash, only the log may have their number. Repair the receiver, or raise the limit (manual: operate/durability.md#storage-limits) that the reason names. The alarm stays until you run `ctl alarms deactivate messages_lost`. A further receiver activates it anew." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: session_expired }, expr: 'emqx_alarms_active{name=~"(session_expired)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The named clients or groups lost messages while they were expired, offline or denied. If one returns, `messages_lost` follows. If the receiver is expected back, raise its session expiry or the limit (manual: operate/durability.md#storage-limits) that the reason names. The alarm stays until you run `ctl alarms deactivate session_expired`." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: high_cpu_usage }, expr: 'emqx_alarms_active{name=~"(high_cpu_usage)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Messages may be late. Find the process that uses the CPU. If it is the broker, add nodes or cores." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: high_system_memory_usage }, expr: 'emqx_alarms_active{name=~"(high_system_memory_usage)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The system may end the broker. Find the process that uses the memory. If it is the broker, add memory or nodes." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: memory_exhausted }, expr: 'emqx_alarms_active{name=~"(memory_exhausted)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The node refuses new clients, and reads slowly from the others. Slow clients have already given way, so connections, subscriptions or other state take the memory (manual: evaluate/sizing.md#what-takes-memory). Add memory or nodes, or raise `memory_guard.limit`." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: log_lines_lost }, expr: 'emqx_alarms_active{name=~"(log_lines_lost)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The log or the audit log has gaps. Free space on the log's disk, or start the syslog daemon. The metric `log.dropped` counts the lines." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: log_throttled }, expr: 'emqx_alarms_active{name=~"(log_throttled)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "An event repeats too fast to be logged. Look it up in Log events (manual: reference/log-events.md)." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: certificate_expiry }, expr: 'emqx_alarms_active{name=~"(certificate_expiry)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Connections fail once the certificate has expired. Renew the certificate, or publish a new CRL. For the chart's own certificates, see Kubernetes (manual: deploy/kubernetes.md#certificates)." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: managed_certs }, expr: 'emqx_alarms_active{name=~"(managed_certs)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Listeners and connections that use the certificate do not work. A setting names a managed certificate (manual: secure/certificates.md) that is missing, incomplete or cannot be decrypted. Upload its files, or give the node the secret of the other nodes." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: sso_provider }, expr: 'emqx_alarms_active{name=~"(sso_provider)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Only local users can log in to the dashboard. The node cannot use the provider of single sign-on (manual: secure/sign-on.md). Correct what the message names." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: listener_certificate }, expr: 'emqx_alarms_active{name=~"(listener_certificate)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The certificate files of a listener, the node links or an outgoing connection cannot be used (manual: secure/certificates.md#renewing-certificates). Repair the files, or their Secret, before the next restart." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: certificate_status_unknown }, expr: 'emqx_alarms_active{name=~"(certificate_status_unknown)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Clients with certificates are refused. Provide a current CRL (manual: secure/certificates.md#revocation) for each CA of the client's chain. A CRL with an issuing distribution point covers only certificates that name that point; for others, use `check_crl_files` without `enable_crl_check`. The alarm clears when each client has passed the check, or has not tried for 25 hours." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: crl_unused }, expr: 'emqx_alarms_active{name=~"(crl_unused)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Revoked certificates are not refused. No listener checks `crl_cache.files`, or none trusts the CA of the CRL that the alarm names. Turn on the check (manual: secure/certificates.md#revocation), or name the right CRL. If it is that of an intermediate CA, add that CA to `cacertfile`." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: crl }, expr: 'emqx_alarms_active{name=~"(crl|ocsp)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The revocation list or the OCSP answer cannot be fetched. Check its server, and the firewall." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: backend }, expr: 'emqx_alarms_active{name=~"(backend)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "An authentication or authorization server does not answer. Restore it; clients that depend on it are refused until then." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: subscriptions_suspended }, expr: 'emqx_alarms_active{name=~"(subscriptions_suspended)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The subscriptions deliver nothing. Their messages wait like those of an offline session. `ctl subscriptions list` marks them. Correct the access rules (manual: secure/logins.md#taking-access-away), and delivery resumes. If the denial is intended, run `ctl subscriptions end-suspended --topic FILTER`." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: authenticator_unavailable }, expr: 'emqx_alarms_active{name=~"(authenticator_unavailable|authorization_unusable)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Repair the file or setting that the alarm names. Clients are refused until then." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: users_file_missing }, expr: 'emqx_alarms_active{name=~"(users_file_missing)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The users of that file cannot log in after a restart. Restore the `bootstrap_file` that the alarm names, and reload. To do without it, import its users, and set `bootstrap_file` to the empty string." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: delayed_postponed }, expr: 'emqx_alarms_active{name=~"(delayed_postponed)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Wills and delayed messages are kept, but not published, until their sender can be checked. Restore the authorization source, CRL server or OCSP responder; `backend/NAME`, `crl/URL` or `ocsp/URL` names it. The alarm clears ten seconds after the last message has left." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: bans_not_loaded }, expr: 'emqx_alarms_active{name=~"(bans_not_loaded)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Repair the ban file that the alarm names, and restart. Its bans are not in force." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: exhook_unavailable }, expr: 'emqx_alarms_active{name=~"(exhook_unavailable)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "If the server's failures deny, logins and messages are refused. Start or repair the ExHook server (manual: reference/exhook.md#when-a-server-fails); `ctl exhook list` has the cause on each node. `ctl exhook disable NAME` lets clients in without it." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: missing_guard }, expr: 'emqx_alarms_active{name=~"(missing_guard)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Clients or logins are refused. The setting asks for protection that this broker lacks. Replace it with one that it has, and remove the key." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: reload_failed }, expr: 'emqx_alarms_active{name=~"(reload_failed)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The previous settings are still in force. A restart would fail, or start with the error. Correct the line that the alarm names, and reload." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: hidden_setting }, expr: 'emqx_alarms_active{name=~"(hidden_setting)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "A change from the dashboard, the API or ctl, or an edit of base.hocon or acl.conf, has no effect. A file or the environment overrides a value that was stored at run time, or such a value overrides a later edit of `base.hocon`. Remove the value from the file, or the stored one with `ctl conf remove KEY`. The reload that hides it exits with 1. `check` warns of a hidden stored value." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: invalid_setting }, expr: 'emqx_alarms_active{name=~"(invalid_setting|invalid_acl_rule)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The setting does not have the effect that it names. Correct the wrong value (manual: deploy/configuration.md#wrong-values) that the alarm names. If it guards access, clients are refused until then." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: device_offline }, expr: 'emqx_alarms_active{name=~"(device_offline)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Readings are missing or marked bad. `ctl devices list` gives the reason. Restore the device or its line, or put the CPU into RUN; it is retried for ever." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: device_bad_tags }, expr: 'emqx_alarms_active{name=~"(device_bad_tags)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Readings are missing or marked bad. `ctl devices list NAME` shows each tag's reason. Correct the address, the type or the unit, or repair the instrument." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: device_periods_missed }, expr: 'emqx_alarms_active{name=~"(device_periods_missed)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Readings are missing or marked bad. The device or its line is too slow. Raise `period`, or read fewer tags." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: device_record_waiting }, expr: 'emqx_alarms_active{name=~"(device_record_waiting)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "A part's record cannot be stored or acknowledged, so a PLC that waits for it stands still. The alarm names the record (manual: connect/records.md) and the cause. The broker tries again by itself." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: device_records_unreceived }, expr: 'emqx_alarms_active{name=~"(device_records_unreceived)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Records of parts may be only in the stream `_parts`, which discards nothing meanwhile. Correct the topic filter, rule or action that the alarm points to. Replay (manual: connect/records.md#find-a-part) what it has missed, then run `ctl alarms deactivate device_records_unreceived`. If the stream is enough, give it a retention." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: device_not_forwarded }, expr: 'emqx_alarms_active{name=~"(device_not_forwarded)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Its readings do not reach the cloud. Give the device a `topic` within the link's `up` topics, or extend those. If the readings are only for this site, set `local = true` on the device or tag." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: device_clock_wrong }, expr: 'emqx_alarms_active{name=~"(device_clock_wrong)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The times of its readings are wrong. Give the device and the broker the same time server. Until then, use `received` in place of `ts`." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: device_certificate_expiring }, expr: 'emqx_alarms_active{name=~"(device_certificate_expiring)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The device may refuse connections once the certificate has expired. Renew the certificate that the alarm names, and trust the new one on the other side." } }
      - { alert: MainspringFederationQueueFilling, for: 0m, labels: { severity: warning, kind: federation_queue_filling }, expr: 'emqx_alarms_active{name=~"(federation_queue_filling)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }}: the queue of a link or a site is filling", action: "Restore the line within the time that the alarm gives, or raise `max_bytes` or the volume. A full queue refuses publishes or makes gaps." } }
      - { alert: MainspringFederationQueueFull, for: 30s, labels: { severity: critical, kind: federation_queue_full }, expr: 'emqx_alarms_active{name=~"(federation_queue_full)([/:].*)?"} > 0 unless on (job, cluster, namespace) emqx_alarms_active{name=~"cluster_no_quorum|disk_reserve"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Restore the line within the time that the alarm gives, or raise `max_bytes` or the volume. A full queue refuses publishes or makes gaps." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: federation_duplicate_device }, expr: 'emqx_alarms_active{name=~"(federation_duplicate_device)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Readings arrive twice, and a command that reaches both sites is written twice. Another site reports a device with the same `topic`. Give each site its own prefix. For redundancy, let the gateways form one cluster." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: federation_site_refused }, expr: 'emqx_alarms_active{name=~"(federation_site_refused)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "`ctl sites refused` lists the gateway. Admit it (manual: deploy/fleet.md#restore-the-cloud) if it is the site's." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: federation_rollout_halted }, expr: 'emqx_alarms_active{name=~"(federation_rollout_halted|federation_bundle_failed|federation_update_failed)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "`ctl rollouts show ID` gives each site's reason. Start a corrected rollout, or resume (manual: deploy/fleet.md#send-settings)." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: federation_rollout_unproven }, expr: 'emqx_alarms_active{name=~"(federation_rollout_unproven)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "`ctl rollouts show ID` names the overridden setting or the rule. Correct it, or accept it with `ctl rollouts resume ID`." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: federation_bundle_missing }, expr: 'emqx_alarms_active{name=~"(federation_bundle_missing)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The site lacks the passwords and other settings of a bundle that other sites run. Start a rollout of that bundle, or of a newer one for the same target." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: federation_spare_unavailable }, expr: 'emqx_alarms_active{name=~"(federation_spare_unavailable)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "A spare for this site would refuse MQTT clients. Start a rollout of the bundle that the alarm names, or of a newer one for the same target." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: federation_bundles_awaited }, expr: 'emqx_alarms_active{name=~"(federation_bundles_awaited)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The gateway refuses MQTT clients. It ends when a new gateway or a spare (manual: deploy/replace-gateway.md) has its site's bundles. `ctl federation` shows the link, and `ctl sites show` in the cloud why they fail." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: federation_bundle_not_applied }, expr: 'emqx_alarms_active{name=~"(federation_bundle_not_applied)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The node reads no device, and refuses new clients. The node cannot use the bundle that its cluster has committed. Correct its own file or its disk, as the message says; it tries again every 5 s." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: federation_update_due }, expr: 'emqx_alarms_active{name=~"(federation_update_due)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Install the release on the gateway with its package manager or image." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: federation_renewal_failed }, expr: 'emqx_alarms_active{name=~"(federation_renewal_failed)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The message gives the reason. Check the cloud's EST server if it has one, and the gateway's disk." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: federation_clock_offset }, expr: 'emqx_alarms_active{name=~"(federation_clock_offset)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Set the gateway's clock. Until then, its messages have wrong times." } }
      - { alert: MainspringFederationQueueFull, for: 30s, labels: { severity: critical, kind: federation_dropping }, expr: 'emqx_alarms_active{name=~"(federation_dropping)([/:].*)?"} > 0 unless on (job, cluster, namespace) max_over_time(emqx_alarms_active{name=~"cluster_no_quorum|disk_reserve"}[6m]) > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The receiver's gap events (manual: deploy/federation.md#limits-and-gaps) give the reason and the missing time span." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: federation_backlog_not_granted }, expr: 'emqx_alarms_active{name=~"(federation_backlog_not_granted)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The settings or the grant changed while messages waited. Grant their topics, or drop them (manual: deploy/federation.md#access)." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: critical, kind: source_session_lost }, expr: 'emqx_alarms_active{name=~"(source_session_lost)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "An MQTT source may have missed the messages of the period that the alarm names. Find out why the other broker ended the session: a restart, its expiry or a limit. Then clear this alarm and `messages_lost` with `ctl alarms deactivate`." } }
      - { alert: MainspringConnectorDown, for: 1m, labels: { severity: critical, kind: connector }, expr: 'emqx_alarms_active{name=~"(connector|action|source)([/:].*)?"} > 0 unless (emqx_alarms_active <= max_over_time(emqx_alarms_of_dead_targets[1m]) unless (emqx_alarms_active offset 2m > 0 unless max_over_time((sum_over_time(emqx_alarms_of_dead_targets[2m]) == sum_over_time(emqx_alarms_active[2m]))[1m:10s])))',
          annotations: { summary: "{{ $labels.name }} on {{ $labels.instance }} is down", action: "The server is unreachable or the settings are wrong; the alarm says which. Correct that. An action's records wait on disk." } }
      - { alert: MainspringActionStalled, for: 0m, labels: { severity: critical, kind: action_stalled }, expr: 'emqx_alarms_active{name=~"(action_stalled)([/:].*)?"} > 0 unless on (job, cluster, namespace) emqx_alarms_active{name=~"cluster_no_quorum"} > 0 unless (emqx_alarms_active <= max_over_time(emqx_alarms_of_dead_targets[1m]) unless (emqx_alarms_active offset 2m > 0 unless max_over_time((sum_over_time(emqx_alarms_of_dead_targets[2m]) == sum_over_time(emqx_alarms_active[2m]))[1m:10s])))',
          annotations: { summary: "{{ $labels.instance }}: an action delivers none of its waiting records", action: "Read the last error of the action in the dashboard, and repair or speed up its target." } }
      - { alert: MainspringActionQueueOld, for: 0m, labels: { severity: warning, kind: action_queue_old }, expr: 'emqx_alarms_active{name=~"(action_queue_old)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }}: records have waited too long in an action's queue", action: "Read the last error of the action in the dashboard, and repair or speed up its target." } }
      - { alert: MainspringActionQueueFull, for: 30s, labels: { severity: critical, kind: action_queue_full }, expr: 'emqx_alarms_active{name=~"(action_queue_full)([/:].*)?"} > 0 unless on (job, cluster, namespace) emqx_alarms_active{name=~"cluster_no_quorum|disk_reserve"} > 0',
          annotations: { summary: "{{ $labels.instance }}: an action's queue is full", action: "Restore the target, or raise the queue's limits. The action's `dropped.*` metrics give the reason." } }
      - { alert: MainspringActionDropsRecords, for: 30s, labels: { severity: critical, kind: action_dropping }, expr: 'emqx_alarms_active{name=~"(action_dropping)([/:].*)?"} > 0 unless on (job, cluster, namespace) max_over_time(emqx_alarms_active{name=~"cluster_no_quorum|disk_reserve"}[6m]) > 0',
          annotations: { summary: "{{ $labels.instance }}: an action drops records", action: "Restore the target, or raise the queue's limits. The action's `dropped.*` metrics give the reason." } }
      - { alert: MainspringOrphanedQueue, for: 0m, labels: { severity: warning, kind: action_queue_orphaned }, expr: 'emqx_alarms_active{name=~"(action_queue_orphaned)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }}: a queue has records and no action", action: "Create the action again, or move or purge its queue (manual: process/rules.md#deleting-or-renaming-an-action)." } }
      - { alert: MainspringDeadLetters, for: 0m, labels: { severity: warning, kind: action_dead_letters }, expr: 'emqx_alarms_active{name=~"(action_dead_letters)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }}: an action has dead letters", action: "Inspect the records, repair the cause, then retry or purge them." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: collection_not_as_declared }, expr: 'emqx_alarms_active{name=~"(collection_not_as_declared)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "A stream or queue is missing, or has other fields than its setting. The message names it and the cause. For another `topic_filter` or `is_lastvalue`, delete it with its messages; the broker then creates it anew (manual: process/streams.md#in-a-file)." } }
      - { alert: MainspringQueueDeadLetters, for: 0m, labels: { severity: warning, kind: queue_dead_letters }, expr: 'emqx_alarms_active{name=~"(queue_dead_letters)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }}: a message queue has dead letters", action: "Retry or purge the dead letters of the queue (manual: process/streams.md), raise the limit that drops messages, or enable the setting that the alarm names." } }
      - { alert: MainspringStreamOrQueueLoss, for: 0m, labels: { severity: warning, kind: queue_dropping }, expr: 'emqx_alarms_active{name=~"(queue_dropping|stream_truncated|collections_disabled)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }}: a stream or queue may lose messages ({{ $labels.name }})", action: "Retry or purge the dead letters of the queue (manual: process/streams.md), raise the limit that drops messages, or enable the setting that the alarm names." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: repair_stream_short }, expr: 'emqx_alarms_active{name=~"(repair_stream_short)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "A repair may not cover all of yesterday. Raise `federation.repair.max_bytes`, enlarge the volume, or narrow the topic filter." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: repair_stream_outdated }, expr: 'emqx_alarms_active{name=~"(repair_stream_outdated)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The repair stream still has its former topic filter. Restore `federation.repair.topic_filter`, or apply the change now with `ctl streams delete federation-repair`." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: subscription_waiting }, expr: 'emqx_alarms_active{name=~"(subscription_waiting)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "A client has subscribed to a stream or queue that does not exist, so no messages are kept for it. Create it (manual: process/streams.md), or correct the name in the client." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: publishers_refused }, expr: 'emqx_alarms_active{name=~"(publishers_refused)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Clients were disconnected three times in a row for a refused publish. One that repeats it at each connection delivers nothing else. Correct the client. Or, for `not_authorized`, allow the topic with `ctl admitted set` or an access rule; otherwise raise the limit, or repair the server, that the reason (manual: connect/mqtt.md#refused-publishes) names. The alarm clears five minutes after the last such disconnection." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: consumer_stuck }, expr: 'emqx_alarms_active{name=~"(consumer_stuck)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Unacknowledged messages have stopped a client's deliveries for over a minute. Make the client acknowledge every message, also one that it cannot process. `GET /clients/{clientid}/inflight_messages` lists them." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: message_unacknowledged }, expr: 'emqx_alarms_active{name=~"(message_unacknowledged)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "A shared group or a queue has left one message open for over ten minutes, while it completed later ones. Make its consumers acknowledge every message, also one that they cannot process. `GET /clients/{clientid}/inflight_messages` shows who has it; it is sent again when that client reconnects." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: queue_consumer_stalled }, expr: 'emqx_alarms_active{name=~"(queue_consumer_stalled)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "A consumer has held a job for longer than `ack_timeout`. Restart the consumer, or raise the timeout." } }
      - { alert: MainspringFileTransfer, for: 5m, labels: { severity: warning, kind: file_export_failing }, expr: 'emqx_alarms_active{name=~"(file_export_failing)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }}: files are not exported, accepted or replicated ({{ $labels.name }})", action: "Finished files wait on disk. Repair the target that the alarm names, or discard the file." } }
      - { alert: MainspringFileTransfer, for: 5m, labels: { severity: critical, kind: file_transfer_full }, expr: 'emqx_alarms_active{name=~"(file_transfer_full)([/:].*)?"} > 0 unless on (job, cluster, namespace) emqx_alarms_active{name=~"cluster_no_quorum|disk_reserve"} > 0',
          annotations: { summary: "{{ $labels.instance }}: files are not exported, accepted or replicated ({{ $labels.name }})", action: "Uploads are refused. Restore the target of the files, or free disk space." } }
      - { alert: MainspringFileTransfer, for: 5m, labels: { severity: warning, kind: file_copies_missing }, expr: 'emqx_alarms_active{name=~"(file_copies_missing)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }}: files are not exported, accepted or replicated ({{ $labels.name }})", action: "This node cannot copy parts of uploaded files. Start the other nodes, or free disk space." } }
      - { alert: MainspringRuleFails, for: 0m, labels: { severity: warning, kind: rule_failing }, expr: 'emqx_alarms_active{name=~"(rule_failing)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }}: a rule fails, so messages do not reach its actions", action: "Some messages give no result. The alarm gives the reason, and `GET /rules/ID/metrics` an example. Correct the rule or the publisher." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: rule_stalled }, expr: 'emqx_alarms_active{name=~"(rule_stalled)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Some messages give no result. The message says what the results wait for. Reconnect the site or lower `SiteWait`, empty the action's queue, or give every core node the rule." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: lookup_table_invalid }, expr: 'emqx_alarms_active{name=~"(lookup_table_invalid)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Correct the table's source as the message says. Rules use the earlier rows meanwhile." } }
      - { alert: MainspringRuleDropsInput, for: 0m, labels: { severity: warning, kind: rule_dropping }, expr: 'emqx_alarms_active{name=~"(rule_dropping)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }}: a rule leaves messages out of its windows", action: "Some messages give no result. See `windows.dropped.*` in the rule's metrics. Raise `LateArrival` or `rule_engine.max_window_memory`, or correct the clock that stamps the messages." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: sparkplug_birth_not_stored }, expr: 'emqx_alarms_active{name=~"(sparkplug_birth_not_stored)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "The alarm names the topic and the cause. At a limit (manual: connect/sparkplug.md#names-and-types-from-births), divide the Sparkplug device, or remove old births. The node repeats a failed write by itself." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: sparkplug_birth_unknown }, expr: 'emqx_alarms_active{name=~"(sparkplug_birth_unknown)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "A rule decodes Sparkplug data without names and types. Let the edge node that the alarm names publish its birth (manual: connect/sparkplug.md#names-and-types-from-births) again." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: rule_invalid }, expr: 'emqx_alarms_active{name=~"(rule_invalid)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Some messages give no result. Correct the SQL of the rule. It selects nothing until then." } }
      - { alert: MainspringActionMissing, for: 0m, labels: { severity: critical, kind: action_missing }, expr: 'emqx_alarms_active{name=~"(action_missing)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }}: a rule or fallback names an action that does not exist", action: "Create the action, or remove it from the rule." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: key_vault }, expr: 'emqx_alarms_active{name=~"(key_vault|key_vault_rotation)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Restore access to the secret (manual: azure/event-hubs.md#key-vault), or correct the configuration file. The last value stays in use." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: iot_hub_identity_failed }, expr: 'emqx_alarms_active{name=~"(iot_hub_identity_failed)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Check the device and its credential (manual: azure/iot-hub.md#when-iot-hub-fails), then retry the dead letters." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: iot_hub_budget_used_up }, expr: 'emqx_alarms_active{name=~"(iot_hub_budget_used_up)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Pack the records (manual: azure/iot-hub.md#packs-and-the-daily-budget), or add units and raise `daily_budget`." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: blob_name_conflict }, expr: 'emqx_alarms_active{name=~"(blob_name_conflict)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "Make the action's blob names (manual: azure/lake.md#names) unique." } }
      - { alert: MainspringAlarm, for: 1m, labels: { severity: warning, kind: unknown }, expr: 'emqx_alarms_active{name!~"(cluster_no_quorum|cluster_node_down|cluster_too_few_voters|cluster_node_behind|cluster_node_unhealthy|cluster_tables_stale|disk_stalled|disk_failed|disk_failed_memory|time_unknown|cluster_clock_skew|cluster_duplicate_name|cluster_leaders_uneven|cluster_shard_dominates|cluster_foreign_peer|cluster_store_replaced|cluster_change_incomplete|api_key_file_outdated|cluster_settings_not_applied|cluster_nodes_differ|disk_filling|disk_reserve|state_memory_full|disk_low|offline_backlog|disk_dropping|disk_copy_waits|store_damaged|backlog_old|messages_lost|session_expired|high_cpu_usage|high_system_memory_usage|memory_exhausted|conn_congestion|log_lines_lost|log_throttled|certificate_expiry|managed_certs|sso_provider|listener_certificate|certificate_status_unknown|crl_unused|crl|ocsp|backend|subscriptions_suspended|authenticator_unavailable|authorization_unusable|users_file_missing|delayed_postponed|bans_not_loaded|exhook_unavailable|missing_guard|reload_failed|hidden_setting|invalid_setting|invalid_acl_rule|device_offline|device_bad_tags|device_periods_missed|device_record_waiting|device_records_unreceived|device_not_forwarded|device_clock_wrong|device_certificate_expiring|federation_site_down|federation_link_down|federation_queue_filling|federation_queue_full|federation_site_alarms|federation_duplicate_device|federation_site_refused|federation_rollout_halted|federation_bundle_failed|federation_update_failed|federation_rollout_unproven|federation_bundle_missing|federation_spare_unavailable|federation_bundles_awaited|federation_bundle_not_applied|federation_update_due|federation_renewal_failed|federation_clock_offset|federation_dropping|federation_backlog_not_granted|source_session_lost|connector|action|source|action_stalled|action_queue_old|action_queue_full|action_dropping|action_queue_orphaned|action_dead_letters|collection_not_as_declared|queue_dead_letters|queue_dropping|stream_truncated|collections_disabled|repair_stream_short|repair_stream_outdated|subscription_waiting|publishers_refused|consumer_stuck|message_unacknowledged|queue_consumer_stalled|file_export_failing|file_transfer_full|file_copies_missing|rule_failing|rule_stalled|lookup_table_invalid|rule_dropping|sparkplug_birth_not_stored|sparkplug_birth_unknown|rule_invalid|action_missing|key_vault|key_vault_rotation|iot_hub_identity_failed|iot_hub_budget_used_up|blob_name_conflict)([/:].*)?"} > 0',
          annotations: { summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}", action: "This alarm is newer than these rules. `mainspring ctl alarms list` has its message." } }
  - name: mainspring-site-alarms
    rules:
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: cluster_no_quorum }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(cluster_no_quorum)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: `ctl cluster nodes` names the groups and their voters. Start the stopped nodes with their volumes. If a majority of the volumes is lost, run `ctl cluster recover`, or import an export." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: cluster_node_down }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(cluster_node_down)([/:].*)?"}) > 0 unless on (site) emqx_federation_site_alarm{alarm=~"cluster_no_quorum|disk_reserve"} > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Repair the fault that the alarm names, or find out why the node does not run; on Kubernetes, with `kubectl describe pod`. If it is lost, run `ctl cluster force-leave NODE`." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: cluster_too_few_voters }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(cluster_too_few_voters)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Start the missing node, or wait for the copies; `cluster.link.catch_up_rate` limits them. Stop no node unless `ctl cluster can-stop` agrees." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: cluster_node_behind }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(cluster_node_behind)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The node is catching up, or its disk is too slow. Restart no other node until the alarm clears." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: cluster_node_unhealthy }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(cluster_node_unhealthy)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The message names the fault (manual: deploy/clustering.md#node-health). Check that node's volume, network, clock or listener; it returns by itself." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: cluster_tables_stale }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(cluster_tables_stale)([/:].*)?"}) > 0 unless on (site) emqx_federation_site_alarm{alarm=~"cluster_no_quorum|disk_reserve"} > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The node has reached no majority for `cluster.max_tables_age`, and refuses logins. Restore its network, or the quorum." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: disk_stalled }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(disk_stalled)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Messages that need the disk are refused. Writes to the volume do not return. Check the disk and its attachment." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: disk_failed }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(disk_failed)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Messages that need the disk are refused. An edge broker cannot write to its disk (manual: deploy/edge.md#full-and-failing-disks), and stores nothing. Repair the volume; the broker then restarts by itself." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: disk_failed_memory }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(disk_failed_memory)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Messages that need the disk are refused. Since the write error, changes have filled a quarter or more of the memory that may hold them. The process ends when it is full. Repair the volume now." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: time_unknown }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(time_unknown)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The clock of a single broker is not set, or is behind its data (manual: operate/durability.md#steps-of-the-clock). Repair time synchronisation." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: cluster_clock_skew }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(cluster_clock_skew)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Repair time synchronisation on that node's machine. Its TLS certificate checks depend on it." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: cluster_duplicate_name }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(cluster_duplicate_name)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: A command that names a node can reach the wrong one, and the nodes cannot compare their settings. Give each node its own `node.name`, and restart the nodes one at a time. In a container, set `EMQX_NODE__NAME`. `ctl cluster nodes` has their addresses." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: cluster_leaders_uneven }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(cluster_leaders_uneven)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: It clears when all nodes run and have caught up. If it stays, look for a node that is drained or behind." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: cluster_shard_dominates }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(cluster_shard_dominates)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: More nodes do not help. Give the three nodes of that shard faster cores or a higher CPU limit, or place the topics otherwise (manual: deploy/clustering.md#topics-and-shards) in a new cluster." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: cluster_foreign_peer }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(cluster_foreign_peer)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Clients may be split between two clusters. A node has the volume of another cluster. Save that volume if you need it, then start the node with an empty one." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: cluster_store_replaced }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(cluster_store_replaced)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The node has fetched a new copy. Check the disk, then delete the `store.damaged-*` directory that the alarm names." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: cluster_change_incomplete }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(cluster_change_incomplete)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The nodes differ in a trace or a log level. On the nodes that the alarm names, repeat the change with `ctl` and `--here`, or undo it on the others. The alarm clears when all nodes answer and agree." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: api_key_file_outdated }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(api_key_file_outdated)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: This node's API key file adds and removes no key. Give the node the `api_key.bootstrap_file` of the other nodes, or give the key a new secret, and reload." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: cluster_settings_not_applied }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(cluster_settings_not_applied)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: This node runs with older settings than the other nodes. If the new ones guard access, it refuses new clients. Repair what the alarm names on this node, or undo the change on another one. The node tries again every five seconds." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: cluster_nodes_differ }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(cluster_nodes_differ)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Clients are treated differently, depending on their node. Give the named nodes the same section or file (manual: deploy/clustering.md#keep-the-nodes-alike) as the others, and reload them. `ctl conf cluster_sync status` lists the keys. Start or stop a listener there with `ctl listeners` and `--here`." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: disk_filling }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(disk_filling)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Durable publishes will be refused in the time that the alarm gives. `ctl data backlogs` lists the largest backlogs. Remove one (manual: operate/durability.md#a-disk-that-fills), or enlarge the volume." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: disk_reserve }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(disk_reserve)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Durable publishes are refused. `ctl data backlogs` lists the largest backlogs. Remove one (manual: operate/durability.md#a-disk-that-fills), or enlarge the volume; on Kubernetes, raise `persistence.size` (manual: deploy/kubernetes.md#size)." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: state_memory_full }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(state_memory_full)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: New state of the kind in the alarm's name is refused. What exists keeps working. Remove some of it (manual: operate/state-in-memory.md), or give the node more memory." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: disk_low }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(disk_low)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: A gateway has little room for the messages of offline sessions. Delete other files from the volume, remove a backlog (manual: operate/durability.md#a-disk-that-fills), or enlarge the volume." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: offline_backlog }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(offline_backlog)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: A gateway stores no more QoS 0 messages for offline sessions, and may later drop their oldest messages. Let the subscribers of the filter catch up. If a client that the alarm names will not return (manual: deploy/edge.md#forgotten-sessions), `ctl clients kick` deletes its session and its messages." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: disk_dropping }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(disk_dropping)([/:].*)?"}) > 0 unless on (site) max_over_time(emqx_federation_site_alarm{alarm=~"disk_reserve"}[6m]) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: An offline session, or an unread stream or queue that a subscription created, loses its oldest messages to a short disk: those older than a day, or any where `durable_sessions.overflow` isolates. Let the subscribers of the filter catch up, or enlarge the volume. If a client that the alarm names will not return, `ctl clients kick` deletes its session and its messages." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: disk_copy_waits }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(disk_copy_waits)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: A shard has fewer copies than it should, because another does not fit on this node. Remove a backlog (manual: operate/durability.md#a-disk-that-fills), or enlarge the volume." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: store_damaged }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(store_damaged)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: What was damaged (manual: operate/durability.md#damaged-data) and had no spare copy is lost. The log says what was restored or set aside. After `access_changes_may_be_lost`, repeat the last changes of users, bans and settings. Check the disk, and then delete the directory that the alarm names." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: backlog_old }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(backlog_old)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: A subscriber will lose messages when its session or their retention period ends, or the disk is short. Let the subscriber catch up, or raise its expiry or `durable_sessions.message_retention_period` (manual: operate/durability.md#storage-limits). If a client that the alarm names will not return, `ctl clients kick` deletes its session and its messages." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: messages_lost }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(messages_lost)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The named receivers will never get some acknowledged messages. After a crash, only the log may have their number. Repair the receiver, or raise the limit (manual: operate/durability.md#storage-limits) that the reason names. The alarm stays until you run `ctl alarms deactivate messages_lost`. A further receiver activates it anew." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: session_expired }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(session_expired)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The named clients or groups lost messages while they were expired, offline or denied. If one returns, `messages_lost` follows. If the receiver is expected back, raise its session expiry or the limit (manual: operate/durability.md#storage-limits) that the reason names. The alarm stays until you run `ctl alarms deactivate session_expired`." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: high_cpu_usage }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(high_cpu_usage)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Messages may be late. Find the process that uses the CPU. If it is the broker, add nodes or cores." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: high_system_memory_usage }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(high_system_memory_usage)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The system may end the broker. Find the process that uses the memory. If it is the broker, add memory or nodes." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: memory_exhausted }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(memory_exhausted)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The node refuses new clients, and reads slowly from the others. Slow clients have already given way, so connections, subscriptions or other state take the memory (manual: evaluate/sizing.md#what-takes-memory). Add memory or nodes, or raise `memory_guard.limit`." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: conn_congestion }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(conn_congestion)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The client does not read. Check it and its network, or close its connection with `POST /clients/{clientid}/disconnect`, which keeps a persistent session." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: log_lines_lost }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(log_lines_lost)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The log or the audit log has gaps. Free space on the log's disk, or start the syslog daemon. The metric `log.dropped` counts the lines." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: log_throttled }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(log_throttled)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: An event repeats too fast to be logged. Look it up in Log events (manual: reference/log-events.md)." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: certificate_expiry }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(certificate_expiry)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Connections fail once the certificate has expired. Renew the certificate, or publish a new CRL. For the chart's own certificates, see Kubernetes (manual: deploy/kubernetes.md#certificates)." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: managed_certs }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(managed_certs)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Listeners and connections that use the certificate do not work. A setting names a managed certificate (manual: secure/certificates.md) that is missing, incomplete or cannot be decrypted. Upload its files, or give the node the secret of the other nodes." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: sso_provider }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(sso_provider)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Only local users can log in to the dashboard. The node cannot use the provider of single sign-on (manual: secure/sign-on.md). Correct what the message names." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: listener_certificate }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(listener_certificate)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The certificate files of a listener, the node links or an outgoing connection cannot be used (manual: secure/certificates.md#renewing-certificates). Repair the files, or their Secret, before the next restart." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: certificate_status_unknown }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(certificate_status_unknown)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Clients with certificates are refused. Provide a current CRL (manual: secure/certificates.md#revocation) for each CA of the client's chain. A CRL with an issuing distribution point covers only certificates that name that point; for others, use `check_crl_files` without `enable_crl_check`. The alarm clears when each client has passed the check, or has not tried for 25 hours." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: crl_unused }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(crl_unused)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Revoked certificates are not refused. No listener checks `crl_cache.files`, or none trusts the CA of the CRL that the alarm names. Turn on the check (manual: secure/certificates.md#revocation), or name the right CRL. If it is that of an intermediate CA, add that CA to `cacertfile`." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: crl }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(crl|ocsp)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The revocation list or the OCSP answer cannot be fetched. Check its server, and the firewall." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: backend }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(backend)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: An authentication or authorization server does not answer. Restore it; clients that depend on it are refused until then." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: subscriptions_suspended }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(subscriptions_suspended)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The subscriptions deliver nothing. Their messages wait like those of an offline session. `ctl subscriptions list` marks them. Correct the access rules (manual: secure/logins.md#taking-access-away), and delivery resumes. If the denial is intended, run `ctl subscriptions end-suspended --topic FILTER`." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: authenticator_unavailable }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(authenticator_unavailable|authorization_unusable)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Repair the file or setting that the alarm names. Clients are refused until then." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: users_file_missing }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(users_file_missing)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The users of that file cannot log in after a restart. Restore the `bootstrap_file` that the alarm names, and reload. To do without it, import its users, and set `bootstrap_file` to the empty string." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: delayed_postponed }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(delayed_postponed)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Wills and delayed messages are kept, but not published, until their sender can be checked. Restore the authorization source, CRL server or OCSP responder; `backend/NAME`, `crl/URL` or `ocsp/URL` names it. The alarm clears ten seconds after the last message has left." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: bans_not_loaded }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(bans_not_loaded)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Repair the ban file that the alarm names, and restart. Its bans are not in force." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: exhook_unavailable }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(exhook_unavailable)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: If the server's failures deny, logins and messages are refused. Start or repair the ExHook server (manual: reference/exhook.md#when-a-server-fails); `ctl exhook list` has the cause on each node. `ctl exhook disable NAME` lets clients in without it." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: missing_guard }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(missing_guard)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Clients or logins are refused. The setting asks for protection that this broker lacks. Replace it with one that it has, and remove the key." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: reload_failed }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(reload_failed)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The previous settings are still in force. A restart would fail, or start with the error. Correct the line that the alarm names, and reload." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: hidden_setting }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(hidden_setting)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: A change from the dashboard, the API or ctl, or an edit of base.hocon or acl.conf, has no effect. A file or the environment overrides a value that was stored at run time, or such a value overrides a later edit of `base.hocon`. Remove the value from the file, or the stored one with `ctl conf remove KEY`. The reload that hides it exits with 1. `check` warns of a hidden stored value." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: invalid_setting }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(invalid_setting|invalid_acl_rule)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The setting does not have the effect that it names. Correct the wrong value (manual: deploy/configuration.md#wrong-values) that the alarm names. If it guards access, clients are refused until then." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: device_offline }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(device_offline)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Readings are missing or marked bad. `ctl devices list` gives the reason. Restore the device or its line, or put the CPU into RUN; it is retried for ever." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: device_bad_tags }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(device_bad_tags)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Readings are missing or marked bad. `ctl devices list NAME` shows each tag's reason. Correct the address, the type or the unit, or repair the instrument." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: device_periods_missed }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(device_periods_missed)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Readings are missing or marked bad. The device or its line is too slow. Raise `period`, or read fewer tags." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: device_record_waiting }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(device_record_waiting)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: A part's record cannot be stored or acknowledged, so a PLC that waits for it stands still. The alarm names the record (manual: connect/records.md) and the cause. The broker tries again by itself." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: device_records_unreceived }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(device_records_unreceived)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Records of parts may be only in the stream `_parts`, which discards nothing meanwhile. Correct the topic filter, rule or action that the alarm points to. Replay (manual: connect/records.md#find-a-part) what it has missed, then run `ctl alarms deactivate device_records_unreceived`. If the stream is enough, give it a retention." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: device_not_forwarded }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(device_not_forwarded)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Its readings do not reach the cloud. Give the device a `topic` within the link's `up` topics, or extend those. If the readings are only for this site, set `local = true` on the device or tag." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: device_clock_wrong }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(device_clock_wrong)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The times of its readings are wrong. Give the device and the broker the same time server. Until then, use `received` in place of `ts`." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: device_certificate_expiring }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(device_certificate_expiring)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The device may refuse connections once the certificate has expired. Renew the certificate that the alarm names, and trust the new one on the other side." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: federation_site_down }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(federation_site_down|federation_link_down)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: `ctl federation` gives the reason. Restore the line or the other side; messages wait on disk meanwhile." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: federation_queue_filling }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(federation_queue_filling)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Restore the line within the time that the alarm gives, or raise `max_bytes` or the volume. A full queue refuses publishes or makes gaps." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: federation_queue_full }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(federation_queue_full)([/:].*)?"}) > 0 unless on (site) emqx_federation_site_alarm{alarm=~"cluster_no_quorum|disk_reserve"} > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Restore the line within the time that the alarm gives, or raise `max_bytes` or the volume. A full queue refuses publishes or makes gaps." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: federation_duplicate_device }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(federation_duplicate_device)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Readings arrive twice, and a command that reaches both sites is written twice. Another site reports a device with the same `topic`. Give each site its own prefix. For redundancy, let the gateways form one cluster." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: federation_site_refused }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(federation_site_refused)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: `ctl sites refused` lists the gateway. Admit it (manual: deploy/fleet.md#restore-the-cloud) if it is the site's." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: federation_rollout_halted }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(federation_rollout_halted|federation_bundle_failed|federation_update_failed)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: `ctl rollouts show ID` gives each site's reason. Start a corrected rollout, or resume (manual: deploy/fleet.md#send-settings)." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: federation_rollout_unproven }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(federation_rollout_unproven)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: `ctl rollouts show ID` names the overridden setting or the rule. Correct it, or accept it with `ctl rollouts resume ID`." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: federation_bundle_missing }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(federation_bundle_missing)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The site lacks the passwords and other settings of a bundle that other sites run. Start a rollout of that bundle, or of a newer one for the same target." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: federation_spare_unavailable }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(federation_spare_unavailable)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: A spare for this site would refuse MQTT clients. Start a rollout of the bundle that the alarm names, or of a newer one for the same target." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: federation_bundles_awaited }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(federation_bundles_awaited)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The gateway refuses MQTT clients. It ends when a new gateway or a spare (manual: deploy/replace-gateway.md) has its site's bundles. `ctl federation` shows the link, and `ctl sites show` in the cloud why they fail." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: federation_bundle_not_applied }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(federation_bundle_not_applied)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The node reads no device, and refuses new clients. The node cannot use the bundle that its cluster has committed. Correct its own file or its disk, as the message says; it tries again every 5 s." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: federation_update_due }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(federation_update_due)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Install the release on the gateway with its package manager or image." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: federation_renewal_failed }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(federation_renewal_failed)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The message gives the reason. Check the cloud's EST server if it has one, and the gateway's disk." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: federation_clock_offset }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(federation_clock_offset)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Set the gateway's clock. Until then, its messages have wrong times." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: federation_dropping }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(federation_dropping)([/:].*)?"}) > 0 unless on (site) max_over_time(emqx_federation_site_alarm{alarm=~"cluster_no_quorum|disk_reserve"}[6m]) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The receiver's gap events (manual: deploy/federation.md#limits-and-gaps) give the reason and the missing time span." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: federation_backlog_not_granted }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(federation_backlog_not_granted)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The settings or the grant changed while messages waited. Grant their topics, or drop them (manual: deploy/federation.md#access)." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: source_session_lost }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(source_session_lost)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: An MQTT source may have missed the messages of the period that the alarm names. Find out why the other broker ended the session: a restart, its expiry or a limit. Then clear this alarm and `messages_lost` with `ctl alarms deactivate`." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: connector }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(connector|action|source)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The server is unreachable or the settings are wrong; the alarm says which. Correct that. An action's records wait on disk." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: action_stalled }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(action_stalled)([/:].*)?"}) > 0 unless on (site) emqx_federation_site_alarm{alarm=~"cluster_no_quorum"} > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Read the last error of the action in the dashboard, and repair or speed up its target." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: action_queue_old }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(action_queue_old)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Read the last error of the action in the dashboard, and repair or speed up its target." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: action_queue_full }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(action_queue_full|action_dropping)([/:].*)?"}) > 0 unless on (site) max_over_time(emqx_federation_site_alarm{alarm=~"cluster_no_quorum|disk_reserve"}[6m]) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Restore the target, or raise the queue's limits. The action's `dropped.*` metrics give the reason." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: action_queue_orphaned }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(action_queue_orphaned)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Create the action again, or move or purge its queue (manual: process/rules.md#deleting-or-renaming-an-action)." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: action_dead_letters }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(action_dead_letters)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Inspect the records, repair the cause, then retry or purge them." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: collection_not_as_declared }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(collection_not_as_declared)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: A stream or queue is missing, or has other fields than its setting. The message names it and the cause. For another `topic_filter` or `is_lastvalue`, delete it with its messages; the broker then creates it anew (manual: process/streams.md#in-a-file)." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: queue_dead_letters }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(queue_dead_letters|queue_dropping|stream_truncated|collections_disabled)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Retry or purge the dead letters of the queue (manual: process/streams.md), raise the limit that drops messages, or enable the setting that the alarm names." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: repair_stream_short }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(repair_stream_short)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: A repair may not cover all of yesterday. Raise `federation.repair.max_bytes`, enlarge the volume, or narrow the topic filter." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: repair_stream_outdated }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(repair_stream_outdated)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The repair stream still has its former topic filter. Restore `federation.repair.topic_filter`, or apply the change now with `ctl streams delete federation-repair`." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: subscription_waiting }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(subscription_waiting)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: A client has subscribed to a stream or queue that does not exist, so no messages are kept for it. Create it (manual: process/streams.md), or correct the name in the client." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: publishers_refused }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(publishers_refused)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Clients were disconnected three times in a row for a refused publish. One that repeats it at each connection delivers nothing else. Correct the client. Or, for `not_authorized`, allow the topic with `ctl admitted set` or an access rule; otherwise raise the limit, or repair the server, that the reason (manual: connect/mqtt.md#refused-publishes) names. The alarm clears five minutes after the last such disconnection." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: consumer_stuck }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(consumer_stuck)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Unacknowledged messages have stopped a client's deliveries for over a minute. Make the client acknowledge every message, also one that it cannot process. `GET /clients/{clientid}/inflight_messages` lists them." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: message_unacknowledged }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(message_unacknowledged)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: A shared group or a queue has left one message open for over ten minutes, while it completed later ones. Make its consumers acknowledge every message, also one that they cannot process. `GET /clients/{clientid}/inflight_messages` shows who has it; it is sent again when that client reconnects." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: queue_consumer_stalled }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(queue_consumer_stalled)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: A consumer has held a job for longer than `ack_timeout`. Restart the consumer, or raise the timeout." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: file_export_failing }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(file_export_failing)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Finished files wait on disk. Repair the target that the alarm names, or discard the file." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: file_transfer_full }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(file_transfer_full)([/:].*)?"}) > 0 unless on (site) emqx_federation_site_alarm{alarm=~"cluster_no_quorum|disk_reserve"} > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Uploads are refused. Restore the target of the files, or free disk space." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: file_copies_missing }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(file_copies_missing)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: This node cannot copy parts of uploaded files. Start the other nodes, or free disk space." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: rule_failing }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(rule_failing)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Some messages give no result. The alarm gives the reason, and `GET /rules/ID/metrics` an example. Correct the rule or the publisher." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: rule_stalled }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(rule_stalled)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Some messages give no result. The message says what the results wait for. Reconnect the site or lower `SiteWait`, empty the action's queue, or give every core node the rule." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: lookup_table_invalid }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(lookup_table_invalid)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Correct the table's source as the message says. Rules use the earlier rows meanwhile." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: rule_dropping }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(rule_dropping)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Some messages give no result. See `windows.dropped.*` in the rule's metrics. Raise `LateArrival` or `rule_engine.max_window_memory`, or correct the clock that stamps the messages." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: sparkplug_birth_not_stored }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(sparkplug_birth_not_stored)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: The alarm names the topic and the cause. At a limit (manual: connect/sparkplug.md#names-and-types-from-births), divide the Sparkplug device, or remove old births. The node repeats a failed write by itself." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: sparkplug_birth_unknown }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(sparkplug_birth_unknown)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: A rule decodes Sparkplug data without names and types. Let the edge node that the alarm names publish its birth (manual: connect/sparkplug.md#names-and-types-from-births) again." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: rule_invalid }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(rule_invalid)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Some messages give no result. Correct the SQL of the rule. It selects nothing until then." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: critical, kind: action_missing }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(action_missing)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Create the action, or remove it from the rule." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: key_vault }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(key_vault|key_vault_rotation)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Restore access to the secret (manual: azure/event-hubs.md#key-vault), or correct the configuration file. The last value stays in use." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: iot_hub_identity_failed }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(iot_hub_identity_failed)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Check the device and its credential (manual: azure/iot-hub.md#when-iot-hub-fails), then retry the dead letters." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: iot_hub_budget_used_up }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(iot_hub_budget_used_up)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Pack the records (manual: azure/iot-hub.md#packs-and-the-daily-budget), or add units and raise `daily_budget`." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: blob_name_conflict }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm=~"(federation_site_alarms/([^/A]|(A))+/)*(blob_name_conflict)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "At the site: Make the action's blob names (manual: azure/lake.md#names) unique." } }
      - { alert: MainspringSiteAlarm, for: 1m, labels: { severity: warning, kind: unknown }, expr: 'max by (site, alarm) (emqx_federation_site_alarm{alarm!~"(federation_site_alarms/([^/A]|(A))+/)*(cluster_no_quorum|cluster_node_down|cluster_too_few_voters|cluster_node_behind|cluster_node_unhealthy|cluster_tables_stale|disk_stalled|disk_failed|disk_failed_memory|time_unknown|cluster_clock_skew|cluster_duplicate_name|cluster_leaders_uneven|cluster_shard_dominates|cluster_foreign_peer|cluster_store_replaced|cluster_change_incomplete|api_key_file_outdated|cluster_settings_not_applied|cluster_nodes_differ|disk_filling|disk_reserve|state_memory_full|disk_low|offline_backlog|disk_dropping|disk_copy_waits|store_damaged|backlog_old|messages_lost|session_expired|high_cpu_usage|high_system_memory_usage|memory_exhausted|conn_congestion|log_lines_lost|log_throttled|certificate_expiry|managed_certs|sso_provider|listener_certificate|certificate_status_unknown|crl_unused|crl|ocsp|backend|subscriptions_suspended|authenticator_unavailable|authorization_unusable|users_file_missing|delayed_postponed|bans_not_loaded|exhook_unavailable|missing_guard|reload_failed|hidden_setting|invalid_setting|invalid_acl_rule|device_offline|device_bad_tags|device_periods_missed|device_record_waiting|device_records_unreceived|device_not_forwarded|device_clock_wrong|device_certificate_expiring|federation_site_down|federation_link_down|federation_queue_filling|federation_queue_full|federation_duplicate_device|federation_site_refused|federation_rollout_halted|federation_bundle_failed|federation_update_failed|federation_rollout_unproven|federation_bundle_missing|federation_spare_unavailable|federation_bundles_awaited|federation_bundle_not_applied|federation_update_due|federation_renewal_failed|federation_clock_offset|federation_dropping|federation_backlog_not_granted|source_session_lost|connector|action|source|action_stalled|action_queue_old|action_queue_full|action_dropping|action_queue_orphaned|action_dead_letters|collection_not_as_declared|queue_dead_letters|queue_dropping|stream_truncated|collections_disabled|repair_stream_short|repair_stream_outdated|subscription_waiting|publishers_refused|consumer_stuck|message_unacknowledged|queue_consumer_stalled|file_export_failing|file_transfer_full|file_copies_missing|rule_failing|rule_stalled|lookup_table_invalid|rule_dropping|sparkplug_birth_not_stored|sparkplug_birth_unknown|rule_invalid|action_missing|key_vault|key_vault_rotation|iot_hub_identity_failed|iot_hub_budget_used_up|blob_name_conflict)([/:].*)?"}) > 0',
          annotations: { summary: "site {{ $labels.site }} has the alarm {{ $labels.alarm }}", action: "This alarm is newer than these rules. `mainspring ctl alarms list` has its message." } }
