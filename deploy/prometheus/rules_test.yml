# Tests of when each alert fires. To run them: promtool test rules rules_test.yml
rule_files: [rules.yml]
evaluation_interval: 15s

tests:
  - name: a node is gone for hours, another restarts, and other targets are ignored
    interval: 1m
    input_series:
      - {series: 'up{job="drm",instance="a"}', values: "1x250"}
      - {series: 'up{job="drm",instance="b"}', values: "1x9 0x150 1x60"}
      - {series: 'up{job="drm",instance="c"}', values: "1x9 0 1x250"}
      - {series: 'up{job="drm",instance="else"}', values: "0x250"}
      - {series: 'drm_node_info{job="drm",instance="a",node="a"}', values: "1x250"}
      - {series: 'drm_node_info{job="drm",instance="b",node="b"}', values: "1x9 stale"}
      - {series: 'drm_node_info{job="drm",instance="c",node="c"}', values: "1x9 stale 1x250"}
      - {series: 'drm_cluster_nodes{job="drm",instance="a",state="ready"}', values: "3x9 2x150 3x60"}
    alert_rule_test:
      - {eval_time: 11m, alertname: DrmNodeGone, exp_alerts: []}
      - &gone
        eval_time: 13m
        alertname: DrmNodeGone
        exp_alerts:
          - exp_labels: {severity: warning, job: drm, instance: b}
            exp_annotations:
              summary: "b has not responded for two minutes."
              description: "Its resources have failed over to other nodes, if those have capacity. Check whether the node is running. If it was retired, remove it from the Prometheus targets."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmnodegone
      - {<<: *gone, eval_time: 2h30m}
      - {eval_time: 2h53m, alertname: DrmNodeGone, exp_alerts: []}
      - {eval_time: 20m, alertname: DrmFewerNodes, exp_alerts: []}
      - {eval_time: 20m, alertname: DrmAllNodesGone, exp_alerts: []}

  - name: all nodes are gone for hours, with static targets and with targets that disappear
    interval: 1m
    input_series:
      - {series: 'up{job="drm",instance="a"}', values: "1x9 0x420 1x20"}
      - {series: 'drm_node_info{job="drm",instance="a",node="a"}', values: "1x9 stale _x419 1x20"}
      - {series: 'up{job="pods",instance="p"}', values: "1x9 stale"}
      - {series: 'drm_node_info{job="pods",instance="p",node="p"}', values: "1x9 stale"}
    alert_rule_test:
      - {eval_time: 10m, alertname: DrmAllNodesGone, exp_alerts: []}
      - eval_time: 12m
        alertname: DrmAllNodesGone
        exp_alerts:
          - &none
            exp_labels: {severity: critical, job: drm}
            exp_annotations: &nothing
              summary: "No drm node is responding, so no resources are running."
              description: "Check on each machine whether drm is running, and read the end of its log. If the shutdown was intended, this alert resolves within six hours."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmallnodesgone
          - {exp_labels: {severity: critical, job: pods}, exp_annotations: *nothing}
      - {eval_time: 7h, alertname: DrmAllNodesGone, exp_alerts: [*none]}
      - {eval_time: 7h15m, alertname: DrmAllNodesGone, exp_alerts: []}

  - name: the cluster shrinks, and a rollout adds a node
    interval: 1m
    input_series:
      - {series: 'drm_cluster_nodes{job="drm",instance="a",state="ready"}', values: "2x120 1x180"}
      - {series: 'drm_cluster_nodes{job="drm",instance="a",state="leaving"}', values: "1x120 1x180"}
      - {series: 'drm_cluster_nodes{job="rolls",instance="a",state="ready"}', values: "3x100 4x20 3x180"}
    alert_rule_test:
      - {eval_time: 2h4m, alertname: DrmFewerNodes, exp_alerts: []}
      - eval_time: 2h7m
        alertname: DrmFewerNodes
        exp_alerts:
          - exp_labels: {severity: warning, job: drm}
            exp_annotations:
              summary: "The cluster has shrunk to 2 nodes."
              description: "\"drm nodes\" lists the nodes. If the change was intended, this alert resolves within an hour."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmfewernodes
      - {eval_time: 3h5m, alertname: DrmFewerNodes, exp_alerts: []}

  - name: etcd fills up, is compacted, and later defragmented; one that reports no quota is ignored
    interval: 1m
    input_series:
      - {series: 'drm_etcd_used_bytes{job="drm",instance="a"}', values: "70x9 85x9 20x9"}
      - {series: 'drm_etcd_file_bytes{job="drm",instance="a"}', values: "94x24 97x9 30x9"}
      - {series: 'drm_etcd_quota_bytes{job="drm",instance="a"}', values: "100x45"}
      - {series: 'drm_etcd_used_bytes{job="old",instance="a"}', values: "85x40"}
      - {series: 'drm_etcd_quota_bytes{job="old",instance="a"}', values: "0x40"}
    alert_rule_test:
      - {eval_time: 9m, alertname: DrmEtcdNearlyFull, exp_alerts: []}
      - eval_time: 13m
        alertname: DrmEtcdNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, job: drm}
            exp_annotations:
              summary: "etcd is 85% full. A full etcd prevents failover."
              description: "Compact etcd and defragment one member at a time, lower the retention of trim/topics, or raise --quota-backend-bytes."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmetcdnearlyfull
      - {eval_time: 21m, alertname: DrmEtcdNearlyFull, exp_alerts: []}
      - eval_time: 29m
        alertname: DrmEtcdNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, job: drm}
            exp_annotations:
              summary: "etcd is 97% full. A full etcd prevents failover."
              description: "Compact etcd and defragment one member at a time, lower the retention of trim/topics, or raise --quota-backend-bytes."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmetcdnearlyfull
      - {eval_time: 37m, alertname: DrmEtcdNearlyFull, exp_alerts: []}

  - name: a websocket is refused for long, moves in between, and recovers; a webhook with few events delivers none
    interval: 1m
    input_series:
      - {series: 'drm_troubled_resources_oldest_seconds{job="drm",instance="a",kind="websocket"}', values: "0+60x12 0x60"}
      - {series: 'drm_troubled_resources_oldest_seconds{job="drm",instance="b",kind="websocket"}', values: "0x13 840+60x10 0x60"}
      - {series: 'drm_troubled_resources_oldest_seconds{job="drm",instance="a",kind="redis"}', values: "0 60 120 0 0 60 0 0 60x40"}
      - {series: 'drm_troubled_resources_oldest_seconds{job="drm",instance="a",kind="webhook"}', values: "0+60x30 0x60"}
      - {series: 'drm_resources{job="drm",instance="a",kind="webhook",state="failing"}', values: "0 1x29 0x60"}
      - {series: 'drm_breaker_state{job="drm",instance="a",state="closed"}', values: "1x90"}
    alert_rule_test:
      - {eval_time: 14m, alertname: DrmResourceFailing, exp_alerts: []}
      - eval_time: 17m
        alertname: DrmResourceFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: drm, kind: websocket}
            exp_annotations:
              summary: "A resource of kind websocket has been troubled for 17m 0s."
              description: "\"drm get websocket\" shows the resource and its error."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmresourcefailing
      - {eval_time: 27m, alertname: DrmResourceFailing, exp_alerts: []}
      - {eval_time: 20m, alertname: DrmReceiverFailing, exp_alerts: []}
      - eval_time: 22m
        alertname: DrmReceiverFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: drm}
            exp_annotations:
              summary: "All delivery attempts of 1 webhooks have been failing for 15 minutes."
              description: "\"drm deliveries webhook/ID\" shows the latest attempts and responses."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmreceiverfailing
      - {eval_time: 32m, alertname: DrmReceiverFailing, exp_alerts: []}

  - name: a resource waits too long, a paused one is ignored
    interval: 15s
    input_series:
      - series: 'drm_cluster_resources_unowned_oldest_seconds{job="drm",instance="a",reason="capacity"}'
        values: "0 15 30 45 60 75 90"
      - series: 'drm_cluster_resources_unowned_oldest_seconds{job="drm",instance="b",reason="capacity"}'
        values: "0 14 29 44 59 74 89"
      - series: 'drm_cluster_resources_unowned_oldest_seconds{job="drm",instance="a",reason="paused"}'
        values: "1000+15x6"
    alert_rule_test:
      - {eval_time: 60s, alertname: DrmResourcesUnowned, exp_alerts: []}
      - eval_time: 75s
        alertname: DrmResourcesUnowned
        exp_alerts:
          - exp_labels: {severity: critical, job: drm, reason: capacity}
            exp_annotations:
              summary: "Resources have been unassigned for 1m 15s (capacity)."
              description: "GET /v1/cluster on any node lists examples, each with its reason."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmresourcesunowned

  - name: resources wait and no node claims them
    interval: 15s
    input_series:
      - series: 'drm_cluster_resources_unowned{job="drm",instance="a",reason="waiting"}'
        values: "0 7x12"
      - series: 'drm_cluster_resources_unowned{job="drm",instance="a",reason="invalid"}'
        values: "2x40"
    alert_rule_test:
      - {eval_time: 2m, alertname: DrmUnownedGrows, exp_alerts: []}
      - eval_time: 2m30s
        alertname: DrmUnownedGrows
        exp_alerts:
          - exp_labels: {severity: critical, job: drm}
            exp_annotations:
              summary: "7 resources are waiting for a holder, but no node claims them."
              description: "Compare drm_view_revision across the nodes, and check drm_etcd_request_errors_total."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmunownedgrows
      - eval_time: 6m
        alertname: DrmUnreadableResources
        exp_alerts:
          - exp_labels: {severity: warning, job: drm}
            exp_annotations:
              summary: "2 resources are unassigned because their specs cannot be parsed."
              description: "GET /v1/cluster lists the resources and their errors."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmunreadableresources

  - name: a node fences itself
    interval: 15s
    input_series:
      - series: 'drm_fenced_total{job="drm",instance="a"}'
        values: "0 0 1 1x80"
      - series: 'drm_fenced_total{job="drm",instance="b"}'
        values: "0x80"
    alert_rule_test:
      - {eval_time: 15s, alertname: DrmNodeFenced, exp_alerts: []}
      - eval_time: 1m
        alertname: DrmNodeFenced
        exp_alerts:
          - exp_labels: {severity: warning, job: drm, instance: a}
            exp_annotations:
              summary: "a was fenced and stopped all its resources."
              description: "etcd did not confirm the node's lease renewals before the trust deadline. Check drm_lease_keepalive_duration_seconds and the health of etcd."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmnodefenced
      - {eval_time: 4m, alertname: DrmNodeFenced, exp_alerts: []}

  - name: the trust window is short, zero, and normal
    interval: 15s
    input_series:
      - series: 'drm_lease_trust_seconds{job="drm",instance="slow"}'
        values: "2x20"
      - series: 'drm_lease_trust_seconds{job="drm",instance="out"}'
        values: "0x20"
      - series: 'drm_lease_trust_seconds{job="drm",instance="fine"}'
        values: "4.6 4.8 1.9 4.7 4.6 4.8 1.9 4.7 4.6 4.8 1.9 4.7 4.6 4.8"
    alert_rule_test:
      - eval_time: 3m
        alertname: DrmLeaseTrustLow
        exp_alerts:
          - exp_labels: {severity: warning, job: drm, instance: slow}
            exp_annotations:
              summary: "slow is close to being fenced: its trust window was at most 2s in the last minute."
              description: "Lease renewals are slow. Check drm_lease_keepalive_duration_seconds, and etcd's disks and network."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmleasetrustlow
      - eval_time: 3m
        alertname: DrmNoTerm
        exp_alerts:
          - exp_labels: {severity: critical, job: drm, instance: out}
            exp_annotations:
              summary: "out has no lease and cannot hold resources."
              description: "GET /readyz?verbose on that node shows the reason. Usually etcd is unreachable."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmnoterm

  - name: one node loses etcd, and then the other
    interval: 15s
    input_series:
      - series: 'drm_view_stale_seconds{job="drm",instance="a"}'
        values: "0+15x12"
      - series: 'drm_view_stale_seconds{job="drm",instance="b"}'
        values: "0x8 15+15x3"
    alert_rule_test:
      - eval_time: 2m
        alertname: DrmEtcdUnreachable
      - eval_time: 3m
        alertname: DrmEtcdUnreachable
        exp_alerts:
          - exp_labels: {severity: critical, job: drm}
            exp_annotations:
              summary: "No node has had contact with etcd for 1m 0s."
              description: "Nodes stop all resources without etcd, and resume automatically when it is back. Run \"etcdctl endpoint health\", and check the network to etcd."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmetcdunreachable

  - name: one node learns of an alarm, then the other, and it ends
    interval: 1m
    input_series:
      - {series: 'drm_etcd_alarm{job="drm",instance="a",alarm="NOSPACE"}', values: "0 1 1 0"}
      - {series: 'drm_etcd_alarm{job="drm",instance="b",alarm="NOSPACE"}', values: "0 0 1 0"}
      - {series: 'drm_etcd_alarm{job="drm",instance="a",alarm="CORRUPT"}', values: "0x3"}
    alert_rule_test:
      - {eval_time: 0m, alertname: DrmEtcdAlarm}
      - eval_time: 1m
        alertname: DrmEtcdAlarm
        exp_alerts: &alarm
          - exp_labels: {severity: critical, job: drm, alarm: NOSPACE}
            exp_annotations:
              summary: "etcd has raised the alarm NOSPACE and rejects writes."
              description: "Polls, webhooks, schedules and failover have stopped. Follow the runbook: a wrong defragmentation stops all resources."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmetcdalarm
      - {eval_time: 2m, alertname: DrmEtcdAlarm, exp_alerts: *alarm}
      - {eval_time: 3m, alertname: DrmEtcdAlarm}

  - name: a member restarts and is then lost, while node b reaches no member
    interval: 1m
    input_series:
      - {series: 'drm_etcd_endpoint_up{job="drm",instance="a",endpoint="etcd-1:2379"}', values: "1x12"}
      - {series: 'drm_etcd_endpoint_up{job="drm",instance="a",endpoint="etcd-2:2379"}', values: "1 0 0 1 0x7 1"}
      - {series: 'drm_etcd_endpoint_up{job="drm",instance="b",endpoint="etcd-1:2379"}', values: "0x12"}
      - {series: 'drm_etcd_endpoint_up{job="drm",instance="b",endpoint="etcd-2:2379"}', values: "0x12"}
    alert_rule_test:
      - {eval_time: 7m, alertname: DrmEtcdMemberLost}
      - eval_time: 10m
        alertname: DrmEtcdMemberLost
        exp_alerts:
          - exp_labels: {severity: warning, job: drm, endpoint: "etcd-2:2379"}
            exp_annotations:
              summary: "etcd's member at etcd-2:2379 is down, refuses new connections or belongs to another cluster, for 1 of the nodes."
              description: "The loss of another member may stop all resources. Run drm doctor, which gives the reason, before you restart or replace the member."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmetcdmemberlost
      - {eval_time: 12m, alertname: DrmEtcdMemberLost}

  - name: all members refuse a and its only one refuses b, until a repair; one refuses c; d has lost contact
    interval: 1m
    input_series:
      - {series: 'drm_etcd_endpoint_up{job="drm",instance="a",endpoint="etcd-1:2379"}', values: "1 0x6 1"}
      - {series: 'drm_etcd_endpoint_up{job="drm",instance="a",endpoint="etcd-2:2379"}', values: "1 0x6 1"}
      - {series: 'drm_etcd_endpoint_up{job="drm",instance="b",endpoint="etcd-1:2379"}', values: "1 0x6 1"}
      - {series: 'drm_etcd_endpoint_up{job="drm",instance="c",endpoint="etcd-1:2379"}', values: "1 0x6 1"}
      - {series: 'drm_etcd_endpoint_up{job="drm",instance="c",endpoint="etcd-2:2379"}', values: "1x8"}
      - {series: 'drm_etcd_endpoint_up{job="drm",instance="d",endpoint="etcd-1:2379"}', values: "1 0x6 1"}
      - {series: 'drm_view_stale_seconds{job="drm",instance="a"}', values: "0x8"}
      - {series: 'drm_view_stale_seconds{job="drm",instance="b"}', values: "0x8"}
      - {series: 'drm_view_stale_seconds{job="drm",instance="c"}', values: "0x8"}
      - {series: 'drm_view_stale_seconds{job="drm",instance="d"}', values: "0+60x7 0"}
    alert_rule_test:
      - {eval_time: 2m, alertname: DrmEtcdConnectionsRefused}
      - eval_time: 3m
        alertname: DrmEtcdConnectionsRefused
        exp_alerts:
          - exp_labels: {severity: critical, job: drm, instance: a}
            exp_annotations:
              summary: "a cannot open a new connection to etcd, and stops all resources when its open ones close."
              description: "Restart neither etcd nor the node. A certificate or CA is the usual cause, and the node's log names it."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmetcdconnectionsrefused
          - exp_labels: {severity: critical, job: drm, instance: b}
            exp_annotations:
              summary: "b cannot open a new connection to etcd, and stops all resources when its open ones close."
              description: "Restart neither etcd nor the node. A certificate or CA is the usual cause, and the node's log names it."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmetcdconnectionsrefused
      - eval_time: 6m
        alertname: DrmEtcdMemberLost
        exp_alerts:
          - exp_labels: {severity: warning, job: drm, endpoint: "etcd-1:2379"}
            exp_annotations:
              summary: "etcd's member at etcd-1:2379 is down, refuses new connections or belongs to another cluster, for 1 of the nodes."
              description: "The loss of another member may stop all resources. Run drm doctor, which gives the reason, before you restart or replace the member."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmetcdmemberlost
      - {eval_time: 8m, alertname: DrmEtcdConnectionsRefused}

  - name: a loop is stuck, another has not begun
    interval: 15s
    input_series:
      - series: 'drm_stats_timestamp_seconds{job="drm",instance="stuck"}'
        values: "0 15x20"
      - series: 'drm_stats_timestamp_seconds{job="drm",instance="starting"}'
        values: "0x20"
      - series: 'drm_stats_timestamp_seconds{job="drm",instance="fine"}'
        values: "0+15x20"
    alert_rule_test:
      - eval_time: 2m
        alertname: DrmLoopStuck
        exp_alerts:
          - exp_labels: {severity: critical, job: drm, instance: stuck}
            exp_annotations:
              summary: "The event loop of stuck has been stuck for 1m 45s."
              description: "Save /debug/pprof/goroutine?debug=2 from the node's debug listener, restart the node, and report the bug."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmloopstuck

  - name: a healthy loop is scraped rarely
    interval: 3m
    input_series:
      - series: 'drm_stats_timestamp_seconds{job="drm", instance="a"}'
        values: "1 180 360"
    alert_rule_test:
      - eval_time: 5m30s
        alertname: DrmLoopStuck

  - name: specs are rejected
    interval: 15s
    input_series:
      - series: 'drm_invalid_specs{job="drm",instance="a",kind="websocket"}'
        values: "1x40"
      - series: 'drm_invalid_specs{job="drm",instance="b",kind="websocket"}'
        values: "2x40"
      - series: 'drm_invalid_specs{job="drm",instance="b",kind="redis"}'
        values: "0x40"
    alert_rule_test:
      - eval_time: 6m
        alertname: DrmInvalidSpecs
        exp_alerts:
          - exp_labels: {severity: warning, job: drm, kind: websocket}
            exp_annotations:
              summary: "3 specs of kind websocket were rejected. The last valid specs stay in effect."
              description: "drm get websocket --state invalid lists the resources and their errors."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drminvalidspecs

  - name: a node is ailing
    interval: 15s
    input_series:
      - series: 'drm_node_weight_ratio{job="drm",instance="a"}'
        values: "1x4 0.25x40"
      - series: 'drm_node_weight_ratio{job="drm",instance="b"}'
        values: "1x40"
      - series: 'drm_node_weight_ratio{job="drm",instance="between terms"}'
        values: "0x40"
    alert_rule_test:
      - eval_time: 5m
        alertname: DrmNodeAiling
        exp_alerts:
          - exp_labels: {severity: warning, job: drm, instance: a}
            exp_annotations:
              summary: "Resources that work on other nodes fail on a. Its weight is reduced to 25%."
              description: "Compare this machine with the others: network, DNS, proxy, secrets and clock. \"drm nodes\" shows the reason. The weight recovers automatically."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmnodeailing

  - name: runners fail, messages are dropped, a view differs
    interval: 1m
    input_series:
      - series: 'drm_runner_failures_total{job="drm",instance="a",kind="websocket"}'
        values: "0+1x40"
      - series: 'drm_runner_failures_total{job="drm",instance="a",kind="redis"}'
        values: "0x9 1x40"
      - series: 'drm_messages_dropped_total{job="drm",instance="a",kind="websocket",reason="buffer_full"}'
        values: "0+2x40"
      - series: 'drm_messages_dropped_total{job="drm",instance="a",kind="websocket",reason="too_big"}'
        values: "0x40"
      - series: 'drm_reconcile_differences_total{job="drm",instance="a"}'
        values: "0 0 3x40"
      - series: 'drm_events_trimmed_total{job="drm",instance="a",reason="passed"}'
        values: "0+100x40"
      - series: 'drm_events_trimmed_total{job="drm",instance="a",reason="max_events"}'
        values: "0 0 3x40"
    alert_rule_test:
      - eval_time: 30m
        alertname: DrmRunnerFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: drm, kind: websocket}
            exp_annotations:
              summary: "Resources of kind websocket failed 5 times in 5 minutes."
              description: "GET /v1/resources?kind=websocket shows each resource's last_error."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmrunnerfailing
      - eval_time: 30m
        alertname: DrmMessagesDropped
        exp_alerts:
          - exp_labels: {severity: warning, job: drm, kind: websocket, reason: buffer_full}
            exp_annotations:
              summary: "30 messages of kind websocket were dropped in 15 minutes (buffer_full)."
              description: "For the reasons buffer_full and refused, check the sink (drm_sink_errors_total, drm_sink_send_duration_seconds)."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmmessagesdropped
      - eval_time: 2m
        alertname: DrmEventsLost
        exp_alerts:
          - exp_labels: {severity: warning, job: drm, reason: max_events}
            exp_annotations:
              summary: "3 events were deleted in the last hour before every webhook had delivered them (max_events)."
              description: "\"drm top\" shows which webhooks are behind. Fix or remove them, or raise that limit in the resource trim/topics."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmeventslost
      - eval_time: 5m
        alertname: DrmViewDiffers
        exp_alerts:
          - exp_labels: {severity: warning, job: drm, instance: a}
            exp_annotations:
              summary: "A full listing on a found changes that its etcd watch had missed."
              description: "This cannot cause a resource to run twice, but it is a bug. Please report it."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmviewdiffers

  - name: webhook deliveries fail
    interval: 15s
    input_series:
      - series: 'drm_webhook_in_doubt{job="drm",instance="a"}'
        values: "0 2x80"
      - series: 'drm_webhook_in_doubt{job="drm",instance="b"}'
        values: "0 1x80"
      - series: 'drm_webhook_disabled{job="drm",instance="a"}'
        values: "0 0 1 0 0 0 1x80"
      - series: 'drm_breaker_state{job="drm",instance="a",state="open"}'
        values: "0 1 1 0 1 1 0 1x80"
      - series: 'drm_breaker_state{job="drm",instance="a",state="trying"}'
        values: "0 0 0 1 0 0 1 0x80"
      - series: 'drm_breaker_state{job="drm",instance="a",state="closed"}'
        values: "9x90"
      - series: 'drm_deliveries_total{job="drm",instance="a",outcome="dead_lettered"}'
        values: "0x40 3x60"
    alert_rule_test:
      - {eval_time: 10m, alertname: DrmDeliveriesInDoubt, exp_alerts: []}
      - eval_time: 10m15s
        alertname: DrmDeliveriesInDoubt
        exp_alerts:
          - exp_labels: {severity: warning, job: drm}
            exp_annotations:
              summary: "3 deliveries are in doubt: the receiver may or may not have the event."
              description: "\"drm get webhook\" shows the webhooks, and \"drm deliveries webhook/ID\" the events and reasons. Resolve them with drm replay or drm drop."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmdeliveriesindoubt
      - {eval_time: 2m15s, alertname: DrmWebhookDisabled, exp_alerts: []}
      - eval_time: 2m30s
        alertname: DrmWebhookDisabled
        exp_alerts:
          - exp_labels: {severity: warning, job: drm}
            exp_annotations:
              summary: "1 webhooks are disabled because their receivers are gone or have failed for days."
              description: "\"drm get webhook\" shows the webhooks and reasons. Their events are retained. After fixing the receiver, run \"drm retry webhook/ID\" to resume delivery."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmwebhookdisabled
      - {eval_time: 15m, alertname: DrmReceiverFailing, exp_alerts: []}
      - eval_time: 15m15s
        alertname: DrmReceiverFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: drm}
            exp_annotations:
              summary: "All delivery attempts of 1 webhooks have been failing for 15 minutes."
              description: "\"drm deliveries webhook/ID\" shows the latest attempts and responses."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmreceiverfailing
      - {eval_time: 10m, alertname: DrmDeadLetters, exp_alerts: []}
      - eval_time: 10m30s
        alertname: DrmDeadLetters
        exp_alerts:
          - exp_labels: {severity: warning, job: drm}
            exp_annotations:
              summary: "3 events were dead-lettered in 15 minutes."
              description: "\"drm deliveries webhook/ID --dead\" shows the events and reasons. drm replay can resend them while they are in the event log."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmdeadletters

  - name: a backlog grows, one that shrinks is ignored
    interval: 1m
    input_series:
      - series: 'drm_event_backlog{job="drm",instance="a"}'
        values: "0x20 100+100x60"
      - series: 'drm_event_backlog{job="drm",instance="b"}'
        values: "0x80"
      - series: 'drm_event_backlog{job="calm",instance="a"}'
        values: "9000-100x60 0x20"
    alert_rule_test:
      - {eval_time: 30m, alertname: DrmBacklogGrows, exp_alerts: []}
      - eval_time: 47m
        alertname: DrmBacklogGrows
        exp_alerts:
          - exp_labels: {severity: warning, job: drm}
            exp_annotations:
              summary: "The webhook backlog has 2700 events and is growing."
              description: "\"drm deliveries webhook/ID\" shows each backlog, and \"drm get webhook\" shows disabled or failing webhooks. Raise concurrency or rate_limit, or check the receiver."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmbackloggrows

  - name: two nodes witness a crash loop, which causes one alert
    interval: 1m
    input_series:
      - {series: 'drm_cluster_recent_crashes{job="drm",instance="a",crashed_node="c"}', values: "1 2 3 4 4 2"}
      - {series: 'drm_cluster_recent_crashes{job="drm",instance="b",crashed_node="c"}', values: "1 2 3 4 4 2"}
      - {series: 'process_start_time_seconds{job="drm",instance="c"}', values: "0+60x4"}
      - {series: 'drm_node_info{job="drm",instance="c"}', values: "1x4"}
    alert_rule_test:
      - {eval_time: 1m, alertname: DrmWorkerCrashLooping, exp_alerts: []}
      - eval_time: 2m
        alertname: DrmWorkerCrashLooping
        exp_alerts:
          - exp_labels: {severity: warning, job: drm, crashed_node: c}
            exp_annotations:
              summary: "Node c has crashed 3 times in 20 minutes."
              description: "Each crash interrupts its resources. Read the node's log before each restart, and check its memory limit."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmworkercrashlooping
      - {eval_time: 4m, alertname: DrmNodeRestarting, exp_alerts: []}
      - {eval_time: 5m, alertname: DrmWorkerCrashLooping, exp_alerts: []}

  - name: a crash loop without a witness is scraped now and then; an upgrade with a rollback and other programs are ignored
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="drm",instance="a"}', values: "0 stale 100 stale 200 stale 300 stale 400x20"}
      - {series: 'drm_node_info{job="drm",instance="a"}', values: "1 stale 1 stale 1 stale 1 stale 1x20"}
      - {series: 'process_start_time_seconds{job="drm",instance="b"}', values: "0 50 100x26"}
      - {series: 'drm_node_info{job="drm",instance="b"}', values: "1x28"}
      - {series: 'process_start_time_seconds{job="drm",instance="other"}', values: "0+60x28"}
    alert_rule_test:
      - {eval_time: 5m, alertname: DrmNodeRestarting, exp_alerts: []}
      - eval_time: 7m
        alertname: DrmNodeRestarting
        exp_alerts:
          - exp_labels: {severity: warning, job: drm, instance: a}
            exp_annotations:
              summary: "a has restarted at least 3 times in 20 minutes."
              description: "Unless the restarts were intended, the node is in a crash loop. Read its log before each restart."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmnoderestarting
      - {eval_time: 25m, alertname: DrmNodeRestarting, exp_alerts: []}

  - name: two certificates are renewed, one of them too late; one is valid for long, and one node has none
    interval: 1m
    input_series:
      - {series: 'drm_etcd_client_certificate_expiry_timestamp_seconds{job="drm",instance="a"}', values: "864360x7 7776000x2"}
      - {series: 'drm_etcd_client_certificate_expiry_timestamp_seconds{job="drm",instance="b"}', values: "180x7 7776000x2"}
      - {series: 'drm_etcd_client_certificate_expiry_timestamp_seconds{job="drm",instance="c"}', values: "7776000x10"}
      - {series: 'drm_etcd_client_certificate_expiry_timestamp_seconds{job="drm",instance="d"}', values: "0x10"}
    alert_rule_test:
      - eval_time: 6m
        alertname: DrmEtcdCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: warning, job: drm, instance: a}
            exp_annotations:
              summary: "The etcd client certificate of a expires in 10d 0h 0m 0s."
              description: "Renew the certificate and replace its files. That needs no restart, unless the CA changes."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmetcdcertificateexpiring
      - &expired
        eval_time: 1m
        alertname: DrmEtcdCertificateCritical
        exp_alerts:
          - exp_labels: {severity: critical, job: drm, instance: b}
            exp_annotations:
              summary: "The etcd client certificate of b expires within a day, or has expired."
              description: "With an expired certificate the node stops all resources when it has to reconnect. Replace the files now."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmetcdcertificatecritical
      - {<<: *expired, eval_time: 6m}
      - {eval_time: 9m, alertname: DrmEtcdCertificateExpiring, exp_alerts: []}
      - {eval_time: 9m, alertname: DrmEtcdCertificateCritical, exp_alerts: []}

  - name: the certificates of the port and of etcd are renewed, one too late; the client certificate has its own alerts
    interval: 1m
    input_series:
      - {series: 'drm_certificate_expiry_timestamp_seconds{job="drm",instance="a",use="listen"}', values: "864360x7 7776000x2"}
      - {series: 'drm_certificate_expiry_timestamp_seconds{job="drm",instance="a",use="etcd_server"}', values: "180x7 7776000x2"}
      - {series: 'drm_certificate_expiry_timestamp_seconds{job="drm",instance="a",use="etcd_ca"}', values: "7776000x10"}
      - {series: 'drm_certificate_expiry_timestamp_seconds{job="drm",instance="a",use="etcd_client"}', values: "864360x10"}
      - {series: 'drm_certificate_expiry_timestamp_seconds{job="drm",instance="b",use="etcd_client"}', values: "180x10"}
    alert_rule_test:
      - eval_time: 6m
        alertname: DrmCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: warning, job: drm, instance: a, use: listen}
            exp_annotations:
              summary: "A certificate of a with the use listen expires in 10d 0h 0m 0s."
              description: "Run drm doctor, which names the certificate, and renew it. For a new CA of etcd, follow the runbook: a wrong order stops all resources."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmcertificateexpiring
      - eval_time: 6m
        alertname: DrmCertificateCritical
        exp_alerts:
          - exp_labels: {severity: critical, job: drm, instance: a, use: etcd_server}
            exp_annotations:
              summary: "A certificate of a with the use etcd_server expires within a day, or has expired."
              description: "New connections fail once it has expired. Run drm doctor, which names the certificate, and renew it now."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmcertificatecritical
      - {eval_time: 9m, alertname: DrmCertificateExpiring, exp_alerts: []}
      - {eval_time: 9m, alertname: DrmCertificateCritical, exp_alerts: []}

  - name: a nightly job fails, a frequent one fails once while the node is replaced, and others are paused, old or recreated
    interval: 1m
    input_series:
      - {series: 'drm_cluster_schedule_problem{job="drm",instance="a",schedule="nightly",problem="failed"}', values: "0x9 1x19 stale 1x18 0x20"}
      - {series: 'drm_cluster_schedule_problem{job="drm",instance="b",schedule="nightly",problem="failed"}', values: "0x9 1x19 stale 1x18 0x20"}
      - {series: 'drm_cluster_schedule_failures_total{job="drm",instance="a",schedule="nightly"}', values: "0x9 1x60"}
      - {series: 'drm_cluster_schedule_failures_total{job="drm",instance="a",schedule="frequent"}', values: "4x8 stale"}
      - {series: 'drm_cluster_schedule_failures_total{job="drm",instance="c",schedule="frequent"}', values: "_x10 5x60"}
      - {series: 'drm_cluster_schedule_problem{job="drm",instance="c",schedule="frequent",problem="failed"}', values: "_x10 0x60"}
      - {series: 'drm_cluster_schedule_failures_total{job="drm",instance="a",schedule="paused"}', values: "0x8 1x60"}
      - {series: 'drm_cluster_schedule_paused{job="drm",instance="a",schedule="paused"}', values: "0x8 1x60"}
      - {series: 'drm_cluster_schedule_paused{job="drm",instance="a",schedule="nightly"}', values: "0x70"}
      - {series: 'drm_cluster_schedule_failures_total{job="drm",instance="a",schedule="old"}', values: "7x70"}
      - {series: 'drm_cluster_schedule_failures_total{job="drm",instance="a",schedule="recreated"}', values: "7x9 0x60"}
    alert_rule_test:
      - {eval_time: 8m, alertname: DrmScheduleFailed, exp_alerts: []}
      - eval_time: 12m
        alertname: DrmScheduleFailed
        exp_alerts:
          - &nightly
            exp_labels: {severity: warning, job: drm, schedule: nightly}
            exp_annotations:
              summary: "A run of the schedule nightly has failed."
              description: "\"drm describe schedule/nightly\" shows the run and its error. drm does not repeat it; \"drm trigger\" does."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmschedulefailed
          - &frequent
            exp_labels: {severity: warning, job: drm, schedule: frequent}
            exp_annotations:
              summary: "A run of the schedule frequent has failed."
              description: "\"drm describe schedule/frequent\" shows the run and its error. drm does not repeat it; \"drm trigger\" does."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmschedulefailed
      - {eval_time: 22m, alertname: DrmScheduleFailed, exp_alerts: [*nightly, *frequent]}
      - {eval_time: 30m, alertname: DrmScheduleFailed, exp_alerts: [*nightly]}
      - {eval_time: 49m, alertname: DrmScheduleFailed, exp_alerts: [*nightly]}
      - {eval_time: 51m, alertname: DrmScheduleFailed, exp_alerts: []}
      - {eval_time: 30m, alertname: DrmScheduleNotRunning, exp_alerts: []}

  - name: a schedule has each problem in turn, one flaps, one is paused, and one is deployed twice
    interval: 1m
    input_series:
      - {series: 'drm_cluster_schedule_problem{job="drm",instance="a",schedule="gone",problem="no_process"}', values: "0x9 1x2 0x60"}
      - {series: 'drm_cluster_schedule_problem{job="drm",instance="b",schedule="gone",problem="no_process"}', values: "0x9 1x2 0x60"}
      - {series: 'drm_cluster_schedule_problem{job="drm",instance="a",schedule="gone",problem="overdue"}', values: "0x12 1x6 0x60"}
      - {series: 'drm_cluster_schedule_problem{job="drm",instance="a",schedule="gone",problem="missed"}', values: "0x19 1x9 0x60"}
      - {series: 'drm_cluster_schedule_problem{job="drm",instance="a",schedule="gone",problem="record"}', values: "0x29 1x9 0x60"}
      - {series: 'drm_cluster_schedule_problem{job="drm",instance="a",schedule="flaps",problem="overrun"}', values: "0x9 1 1 0 1 1 0 1 1 0 1 1 0 1 1 0 1 1 0 1 1 0 1 1 0 1 1 0 1 1 0 0x30"}
      - {series: 'drm_cluster_schedule_problem{job="drm",instance="a",schedule="deployed",problem="no_process"}', values: "0x9 1 1 0x4 1 1 0x60"}
      - {series: 'drm_cluster_schedule_problem{job="drm",instance="b",schedule="deployed",problem="no_process"}', values: "0x9 1 1 0x4 1 1 0x60"}
      - {series: 'drm_cluster_schedule_problem{job="drm",instance="a",schedule="paused",problem="no_process"}', values: "0x4 1x8 0x60"}
      - {series: 'drm_cluster_schedule_paused{job="drm",instance="a",schedule="paused"}', values: "0x13 1x60"}
      - {series: 'drm_cluster_schedule_paused{job="drm",instance="a",schedule="gone"}', values: "0x70"}
    alert_rule_test:
      - {eval_time: 9m, alertname: DrmScheduleNotRunning, exp_alerts: []}
      - eval_time: 13m
        alertname: DrmScheduleNotRunning
        exp_alerts:
          - &paused
            exp_labels: {severity: critical, job: drm, schedule: paused}
            exp_annotations:
              summary: "The schedule paused is not running on time."
              description: "A run is overdue, was missed or hangs, or no process has the schedule. \"drm describe schedule/paused\" shows the reason."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmschedulenotrunning
      - eval_time: 16m
        alertname: DrmScheduleNotRunning
        exp_alerts:
          - &absent
            exp_labels: {severity: critical, job: drm, schedule: gone}
            exp_annotations:
              summary: "The schedule gone is not running on time."
              description: "A run is overdue, was missed or hangs, or no process has the schedule. \"drm describe schedule/gone\" shows the reason."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmschedulenotrunning
      - eval_time: 19m
        alertname: DrmScheduleNotRunning
        exp_alerts:
          - *absent
          - &flaps
            exp_labels: {severity: critical, job: drm, schedule: flaps}
            exp_annotations:
              summary: "The schedule flaps is not running on time."
              description: "A run is overdue, was missed or hangs, or no process has the schedule. \"drm describe schedule/flaps\" shows the reason."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmschedulenotrunning
      - {eval_time: 21m, alertname: DrmScheduleNotRunning, exp_alerts: [*absent, *flaps]}
      - {eval_time: 29m, alertname: DrmScheduleNotRunning, exp_alerts: [*absent, *flaps]}
      - {eval_time: 39m, alertname: DrmScheduleNotRunning, exp_alerts: [*absent, *flaps]}
      - {eval_time: 45m, alertname: DrmScheduleNotRunning, exp_alerts: []}
      - {eval_time: 19m, alertname: DrmScheduleFailed, exp_alerts: []}

  - name: the schedules are unknown for hours, unless there are none, one node knows them, or another alert fires
    interval: 1m
    input_series:
      - {series: 'drm_cluster_schedules{job="drm",instance="a"}', values: "2x9 stale _x119 2x10"}
      - {series: 'drm_node_info{job="drm",instance="a"}', values: "1x140"}
      - {series: 'drm_cluster_schedules{job="none",instance="a"}', values: "2x4 0x4 stale"}
      - {series: 'drm_node_info{job="none",instance="a"}', values: "1x140"}
      - {series: 'drm_cluster_schedules{job="one",instance="a"}', values: "2x9 stale"}
      - {series: 'drm_cluster_schedules{job="one",instance="b"}', values: "2x140"}
      - {series: 'drm_node_info{job="one",instance="a"}', values: "1x140"}
      - {series: 'drm_cluster_schedules{job="etcd",instance="a"}', values: "2x9 stale"}
      - {series: 'drm_node_info{job="etcd",instance="a"}', values: "1x140"}
      - {series: 'drm_view_stale_seconds{job="etcd",instance="a"}', values: "0x9 30+60x130"}
      - {series: 'drm_cluster_schedules{job="gone",instance="a"}', values: "2x9 stale"}
      - {series: 'drm_node_info{job="gone",instance="a"}', values: "1x9 stale"}
    alert_rule_test:
      - {eval_time: 14m, alertname: DrmSchedulesUnknown, exp_alerts: []}
      - eval_time: 16m
        alertname: DrmSchedulesUnknown
        exp_alerts:
          - &unknown
            exp_labels: {severity: warning, job: drm}
            exp_annotations:
              summary: "No node can read the schedules, so failed and missing runs would go unnoticed."
              description: "Usually etcd is unreachable or slow. Run \"drm doctor\"."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmschedulesunknown
      - {eval_time: 2h, alertname: DrmSchedulesUnknown, exp_alerts: [*unknown]}
      - {eval_time: 2h12m, alertname: DrmSchedulesUnknown, exp_alerts: []}
