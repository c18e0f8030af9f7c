# promtool test rules rules_test.yml: when each alert fires, and when not.
rule_files: [rules.yml]
evaluation_interval: 15s

tests:
  - name: a node is gone for hours, another restarts, and what is no node is left alone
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
              summary: "b has not answered for two minutes."
              description: "The others have taken over what it held, if they have room. See whether it runs; if it is gone for good, take it out of Prometheus' targets."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmnodegone
      - {<<: *gone, eval_time: 2h30m}
      - {eval_time: 2h53m, alertname: DrmNodeGone, exp_alerts: []}
      - {eval_time: 20m, alertname: DrmFewerNodes, exp_alerts: []}
      - {eval_time: 20m, alertname: DrmAllNodesGone, exp_alerts: []}

  - name: all nodes are gone for hours, of a cluster whose targets stay and of one whose targets go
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
              summary: "No node of drm answers: nothing is held."
              description: "See on their machines whether they run, and what their logs end with. If there are to be none, this ends by itself within six hours."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmallnodesgone
          - {exp_labels: {severity: critical, job: pods}, exp_annotations: *nothing}
      - {eval_time: 7h, alertname: DrmAllNodesGone, exp_alerts: [*none]}
      - {eval_time: 7h15m, alertname: DrmAllNodesGone, exp_alerts: []}

  - name: fewer nodes than there were, and a rollout with one more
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
              summary: "The cluster has 2 nodes, fewer than it had."
              description: "\"drm nodes\" lists them. If that was meant, it ends by itself within an hour."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmfewernodes
      - {eval_time: 3h5m, alertname: DrmFewerNodes, exp_alerts: []}

  - name: etcd fills up, is compacted, and later defragmented; one that says no quota is left alone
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
              summary: "etcd is 85% full; when it is full, nothing is taken over."
              description: "Have it compact its history and defragment it, let trim/topics keep less, or raise --quota-backend-bytes."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmetcdnearlyfull
      - {eval_time: 21m, alertname: DrmEtcdNearlyFull, exp_alerts: []}
      - eval_time: 29m
        alertname: DrmEtcdNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, job: drm}
            exp_annotations:
              summary: "etcd is 97% full; when it is full, nothing is taken over."
              description: "Have it compact its history and defragment it, let trim/topics keep less, or raise --quota-backend-bytes."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmetcdnearlyfull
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
              summary: "A resource of kind websocket has been in trouble for 17m 0s."
              description: "\"drm get websocket\" shows which, and why."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmresourcefailing
      - {eval_time: 27m, alertname: DrmResourceFailing, exp_alerts: []}
      - {eval_time: 20m, alertname: DrmReceiverFailing, exp_alerts: []}
      - eval_time: 22m
        alertname: DrmReceiverFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: drm}
            exp_annotations:
              summary: "1 webhooks have been sending next to nothing for 15 minutes: every attempt is in vain."
              description: "\"drm deliveries webhook/ID\" shows the last attempts and what was answered."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmreceiverfailing
      - {eval_time: 32m, alertname: DrmReceiverFailing, exp_alerts: []}

  - name: a resource waits too long, a paused one may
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
              summary: "Resources have had no holder for 1m 15s (capacity)."
              description: "GET /v1/cluster on any node lists examples and says what each of them waits for."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmresourcesunowned

  - name: resources wait and nobody claims them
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
              summary: "7 resources wait for a holder and none takes them."
              description: "Compare drm_view_revision of the nodes, and look at drm_etcd_request_errors_total."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmunownedgrows
      - eval_time: 6m
        alertname: DrmUnreadableResources
        exp_alerts:
          - exp_labels: {severity: warning, job: drm}
            exp_annotations:
              summary: "2 resources have no holder because their spec or key can't be read."
              description: "GET /v1/cluster lists them with what to mend."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmunreadableresources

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
              summary: "a lost trust in its leases and stopped everything it held."
              description: "etcd did not answer its renewals in time: look at drm_lease_keepalive_duration_seconds and at etcd."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmnodefenced
      - {eval_time: 4m, alertname: DrmNodeFenced, exp_alerts: []}

  - name: trust is low, gone, and in order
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
              summary: "slow is 2s from stopping everything, at best, for a minute."
              description: "Renewals are slow: look at drm_lease_keepalive_duration_seconds and at etcd's disks and network."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmleasetrustlow
      - eval_time: 3m
        alertname: DrmNoTerm
        exp_alerts:
          - exp_labels: {severity: critical, job: drm, instance: out}
            exp_annotations:
              summary: "out has no lease and can hold nothing."
              description: "GET /readyz?verbose on that node says why; most often etcd is out of reach."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmnoterm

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
              description: "Nodes stop all resources without etcd. Check it with \"etcdctl endpoint health\", and the network to it; they resume by themselves."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmetcdunreachable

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
              summary: "The loop of stuck has not moved for 1m 45s."
              description: "Restart it after saving /debug/pprof/goroutine?debug=2 from its debug listener, and report it."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmloopstuck

  - name: specs are refused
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
              summary: "3 specs of kind websocket were refused; their last good ones go on."
              description: "GET /v1/resources?kind=websocket shows them with state invalid and what is wrong."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drminvalidspecs

  - name: a node ails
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
              summary: "Resources fail on a that run on other nodes; it asks for 25% of its load."
              description: "Look at what this machine has and others lack: its network, DNS, proxy, secrets, clock. \"drm nodes\" says what it found; it recovers by itself."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmnodeailing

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
              description: "GET /v1/resources?kind=websocket shows last_error of each."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmrunnerfailing
      - eval_time: 30m
        alertname: DrmMessagesDropped
        exp_alerts:
          - exp_labels: {severity: warning, job: drm, kind: websocket, reason: buffer_full}
            exp_annotations:
              summary: "30 messages of kind websocket were dropped in 15 minutes (buffer_full)."
              description: "buffer_full and refused: look at the sink (drm_sink_errors_total, drm_sink_send_duration_seconds)."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmmessagesdropped
      - eval_time: 2m
        alertname: DrmEventsLost
        exp_alerts:
          - exp_labels: {severity: warning, job: drm, reason: max_events}
            exp_annotations:
              summary: "3 events were deleted in an hour that not every webhook has delivered (max_events)."
              description: "\"drm get webhook\" shows which are behind. Mend or remove them, or raise that bound of resource trim/topics."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmeventslost
      - eval_time: 5m
        alertname: DrmViewDiffers
        exp_alerts:
          - exp_labels: {severity: warning, job: drm, instance: a}
            exp_annotations:
              summary: "A full listing on a found what its watch had not told."
              description: "Nothing is held twice by it, but it should not happen: please report it."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmviewdiffers

  - name: webhooks fare badly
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
              summary: "3 events may have reached their receiver, and nobody knows."
              description: "\"drm get webhook\" shows whose, \"drm deliveries webhook/ID\" which and why; decide with drm replay or drm drop."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmdeliveriesindoubt
      - {eval_time: 2m15s, alertname: DrmWebhookDisabled, exp_alerts: []}
      - eval_time: 2m30s
        alertname: DrmWebhookDisabled
        exp_alerts:
          - exp_labels: {severity: warning, job: drm}
            exp_annotations:
              summary: "1 webhooks deliver nothing: their receivers are gone, or have failed for days."
              description: "\"drm get webhook\" shows which and why. Their events wait; \"drm retry webhook/ID\" has them sent once it is mended."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmwebhookdisabled
      - {eval_time: 15m, alertname: DrmReceiverFailing, exp_alerts: []}
      - eval_time: 15m15s
        alertname: DrmReceiverFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: drm}
            exp_annotations:
              summary: "1 webhooks have been sending next to nothing for 15 minutes: every attempt is in vain."
              description: "\"drm deliveries webhook/ID\" shows the last attempts and what was answered."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmreceiverfailing
      - {eval_time: 10m, alertname: DrmDeadLetters, exp_alerts: []}
      - eval_time: 10m30s
        alertname: DrmDeadLetters
        exp_alerts:
          - exp_labels: {severity: warning, job: drm}
            exp_annotations:
              summary: "3 events were given up in 15 minutes."
              description: "\"drm deliveries webhook/ID --dead\" shows which and why; drm replay sends them once more, until dead_letter.retention is over."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmdeadletters

  - name: a backlog grows, one that shrinks is left alone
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
              summary: "2700 events have not been taken up by their webhooks, and they become more."
              description: "\"drm deliveries webhook/ID\" shows how many of each. Raise concurrency or rate_limit, or ask the receiver; \"drm get webhook\" shows which are disabled or failing."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmbackloggrows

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
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmworkercrashlooping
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
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmnoderestarting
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
              description: "Renew the certificate and replace its files. No restart is needed."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmetcdcertificateexpiring
      - &expired
        eval_time: 1m
        alertname: DrmEtcdCertificateCritical
        exp_alerts:
          - exp_labels: {severity: critical, job: drm, instance: b}
            exp_annotations:
              summary: "The etcd client certificate of b expires within a day, or has expired."
              description: "With an expired certificate the node stops all resources when it has to reconnect. Replace the files now."
              runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmetcdcertificatecritical
      - {<<: *expired, eval_time: 6m}
      - {eval_time: 9m, alertname: DrmEtcdCertificateExpiring, exp_alerts: []}
      - {eval_time: 9m, alertname: DrmEtcdCertificateCritical, exp_alerts: []}
