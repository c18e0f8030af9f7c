# Alerts for drm. Each has a runbook in docs/reference/runbooks.md. The HELP texts at /metrics describe the metrics.
# To test the rules: promtool test rules rules_test.yml
groups:
  - name: drm
    rules:
      - alert: DrmAllNodesGone
        # A job is a drm cluster if it had nodes in the last six hours, or while DrmNodeGone fires for it.
        expr: |
          group by (job) (last_over_time(drm_node_info[6h]) or ALERTS{alertname="DrmNodeGone"})
            unless on (job) drm_node_info
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No drm node is responding, so no resources are running."
          description: "Check on each machine whether drm is running, and read the end of its log. If the shutdown was intended, this alert resolves within six hours."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmallnodesgone

      - alert: DrmNodeGone
        # Matches targets that were drm nodes, in any job. The ALERTS term keeps the alert firing after the first hour.
        expr: |
          up == 0 and on (job, instance)
            (last_over_time(drm_node_info[1h]) or ALERTS{alertname="DrmNodeGone"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not responded for two minutes."
          description: "Its resources have failed over to other nodes, if those have capacity. Check whether the node is running. If it was retired, remove it from the Prometheus targets."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmnodegone

      - alert: DrmFewerNodes
        # Covers nodes whose targets disappear with them, as in Kubernetes. The median ignores the extra nodes of a
        # rollout, and accepts a smaller cluster as normal after an hour.
        expr: |
          max by (job) (sum by (job, instance) (drm_cluster_nodes))
            < quantile_over_time(0.5, max by (job) (sum by (job, instance) (drm_cluster_nodes))[2h:1m])
            unless on (job) ALERTS{alertname="DrmNodeGone"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has shrunk to {{ $value }} nodes."
          description: "\"drm nodes\" lists the nodes. If the change was intended, this alert resolves within an hour."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmfewernodes

      - alert: DrmWorkerCrashLooping
        # The supervisor exits with its worker, so the node itself may never be scraped. The other nodes count its crashes.
        expr: max by (job, crashed_node) (drm_cluster_recent_crashes) >= 3
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.crashed_node }} has crashed {{ $value }} times in 20 minutes."
          description: "Each crash interrupts its resources. Read the node's log before each restart, and check its memory limit."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmworkercrashlooping

      - alert: DrmNodeRestarting
        # Covers crash loops that no other node reports: of the only node, of all nodes together, or of a node that
        # never joins.
        expr: |
          changes(process_start_time_seconds[20m]) >= 3
            and on (job, instance) last_over_time(drm_node_info[20m])
            unless on (job) ALERTS{alertname="DrmWorkerCrashLooping"}
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has restarted at least {{ $value }} times in 20 minutes."
          description: "Unless the restarts were intended, the node is in a crash loop. Read its log before each restart."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmnoderestarting

      - alert: DrmEtcdCertificateExpiring
        # For certificates that are renewed later than this, lower the thresholds of both certificate alerts.
        expr: 86400 <= drm_etcd_client_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The etcd client certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          description: "Renew the certificate and replace its files. That needs no restart, unless the CA changes."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmetcdcertificateexpiring

      - alert: DrmEtcdCertificateCritical
        expr: (drm_etcd_client_certificate_expiry_timestamp_seconds > 0) - time() < 86400
        labels: {severity: critical}
        annotations:
          summary: "The etcd client certificate of {{ $labels.instance }} expires within a day, or has expired."
          description: "With an expired certificate the node stops all resources when it has to reconnect. Replace the files now."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmetcdcertificatecritical

      - alert: DrmCertificateExpiring
        # The two alerts above cover the client certificate for etcd.
        expr: 86400 <= drm_certificate_expiry_timestamp_seconds{use!="etcd_client"} - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} with the use {{ $labels.use }} expires in {{ $value | humanizeDuration }}."
          description: "Run drm doctor, which names the certificate, and renew it. For a new CA of etcd, follow the runbook: a wrong order stops all resources."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmcertificateexpiring

      - alert: DrmCertificateCritical
        expr: drm_certificate_expiry_timestamp_seconds{use!="etcd_client"} - time() < 86400
        labels: {severity: critical}
        annotations:
          summary: "A certificate of {{ $labels.instance }} with the use {{ $labels.use }} expires within a day, or has expired."
          description: "New connections fail once it has expired. Run drm doctor, which names the certificate, and renew it now."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmcertificatecritical

      - alert: DrmEtcdNearlyFull
        # drm rejects new events at 90 %, and a full etcd rejects claims. etcd's quota also counts free space in the
        # database file, which matters only close to the quota. etcd before 3.6 does not report its quota.
        expr: >-
          max by (job) (drm_etcd_used_bytes / (drm_etcd_quota_bytes > 0)) > 0.8
          or max by (job) (drm_etcd_file_bytes / (drm_etcd_quota_bytes > 0)) > 0.95
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "etcd is {{ $value | humanizePercentage }} full. A full etcd prevents failover."
          description: "Compact etcd and defragment one member at a time, lower the retention of trim/topics, or raise --quota-backend-bytes."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmetcdnearlyfull

      - alert: DrmEtcdAlarm
        expr: max by (job, alarm) (drm_etcd_alarm) > 0
        labels: {severity: critical}
        annotations:
          summary: "etcd has raised the alarm {{ $labels.alarm }} and rejects writes."
          description: "Polls, webhooks, schedules and failover have stopped. Follow the runbook: a wrong defragmentation stops all resources."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmetcdalarm

      - alert: DrmEtcdMemberLost
        # Counts the nodes that can use another endpoint. For the others, DrmEtcdConnectionsRefused,
        # DrmEtcdUnreachable or DrmNoTerm fires.
        expr: count by (job, endpoint) (drm_etcd_endpoint_up == 0 and on (job, instance) drm_etcd_endpoint_up == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "etcd's member at {{ $labels.endpoint }} is down, refuses new connections or belongs to another cluster, for {{ $value }} of the nodes."
          description: "The loss of another member may stop all resources. Run drm doctor, which gives the reason, before you restart or replace the member."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmetcdmemberlost

      - alert: DrmEtcdConnectionsRefused
        # No endpoint works, yet the node has contact with etcd: it lives on the connections that were open.
        expr: max by (job, instance) (drm_etcd_endpoint_up) == 0 and on (job, instance) drm_view_stale_seconds == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot open a new connection to etcd, and stops all resources when its open ones close."
          description: "Restart neither etcd nor the node. A certificate or CA is the usual cause, and the node's log names it."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmetcdconnectionsrefused

      - alert: DrmResourcesUnowned
        # The threshold is well above a normal failover, and above the wait after a claim was "deleted" by hand.
        expr: max by (job, reason) (drm_cluster_resources_unowned_oldest_seconds{reason!~"paused|invalid"}) > 60
        labels: {severity: critical}
        annotations:
          summary: "Resources have been unassigned for {{ $value | humanizeDuration }} ({{ $labels.reason }})."
          description: "GET /v1/cluster on any node lists examples, each with its reason."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmresourcesunowned

      - alert: DrmUnownedGrows
        # Uses the count rather than the age, because a restarted node does not know how long resources have waited.
        expr: max by (job) (drm_cluster_resources_unowned{reason="waiting"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} resources are waiting for a holder, but no node claims them."
          description: "Compare drm_view_revision across the nodes, and check drm_etcd_request_errors_total."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmunownedgrows

      - alert: DrmNodeFenced
        # The shortest window that works with a scrape interval of one minute. DrmNoTerm covers nodes that still have no
        # lease.
        expr: increase(drm_fenced_total[3m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} was fenced and stopped all its resources."
          description: "etcd did not confirm the node's lease renewals before the trust deadline. Check drm_lease_keepalive_duration_seconds and the health of etcd."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmnodefenced

      - alert: DrmLeaseTrustLow
        # A healthy node renews its leases twice a second and stays near its full trust window. The threshold is about
        # half of that window with the default TTL. 0 means that the node has no lease, which DrmNoTerm covers.
        expr: 0 < max_over_time(drm_lease_trust_seconds[1m]) < 2.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is close to being fenced: its trust window was at most {{ $value | humanizeDuration }} in the last minute."
          description: "Lease renewals are slow. Check drm_lease_keepalive_duration_seconds, and etcd's disks and network."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmleasetrustlow

      - alert: DrmEtcdUnreachable
        # A node without contact exports no drm_cluster_ gauges, so the alerts about unowned resources stay silent.
        expr: min by (job) (drm_view_stale_seconds) > 15
        labels: {severity: critical}
        annotations:
          summary: "No node has had contact with etcd for {{ $value | humanizeDuration }}."
          description: "Nodes stop all resources without etcd, and resume automatically when it is back. Run \"etcdctl endpoint health\", and check the network to etcd."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmetcdunreachable

      - alert: DrmNoTerm
        expr: max_over_time(drm_lease_trust_seconds[1m]) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no lease and cannot hold resources."
          description: "GET /readyz?verbose on that node shows the reason. Usually etcd is unreachable."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmnoterm

      - alert: DrmLoopStuck
        expr: timestamp(drm_stats_timestamp_seconds) - (drm_stats_timestamp_seconds > 0) > 30
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The event loop of {{ $labels.instance }} has been stuck for {{ $value | humanizeDuration }}."
          description: "Save /debug/pprof/goroutine?debug=2 from the node's debug listener, restart the node, and report the bug."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmloopstuck

      - alert: DrmInvalidSpecs
        expr: sum by (job, kind) (drm_invalid_specs) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} specs of kind {{ $labels.kind }} were rejected. The last valid specs stay in effect."
          description: "drm get {{ $labels.kind }} --state invalid lists the resources and their errors."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drminvalidspecs

      - alert: DrmUnreadableResources
        expr: max by (job) (drm_cluster_resources_unowned{reason="invalid"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} resources are unassigned because their specs cannot be parsed."
          description: "GET /v1/cluster lists the resources and their errors."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmunreadableresources

      - alert: DrmRunnerFailing
        # Single failures are normal. A resource that keeps failing does so at least once a minute.
        expr: sum by (job, kind) (increase(drm_runner_failures_total[5m])) > 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Resources of kind {{ $labels.kind }} failed {{ $value | humanize }} times in 5 minutes."
          description: "GET /v1/resources?kind={{ $labels.kind }} shows each resource's last_error."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmrunnerfailing

      - alert: DrmResourceFailing
        # Covers resources that retry internally and never exit with an error, such as a websocket that gets a 404. The
        # two-minute window bridges a move to another node.
        expr: max by (job, kind) (max_over_time(drm_troubled_resources_oldest_seconds{kind!="webhook"}[2m])) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A resource of kind {{ $labels.kind }} has been troubled for {{ $value | humanizeDuration }}."
          description: "\"drm get {{ $labels.kind }}\" shows the resource and its error."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmresourcefailing

      - alert: DrmNodeAiling
        expr: drm_node_weight_ratio < 1 and drm_node_weight_ratio > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Resources that work on other nodes fail on {{ $labels.instance }}. Its weight is reduced to {{ $value | humanizePercentage }}."
          description: "Compare this machine with the others: network, DNS, proxy, secrets and clock. \"drm nodes\" shows the reason. The weight recovers automatically."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmnodeailing

      - alert: DrmMessagesDropped
        expr: sum by (job, kind, reason) (increase(drm_messages_dropped_total[15m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} messages of kind {{ $labels.kind }} were dropped in 15 minutes ({{ $labels.reason }})."
          description: "For the reasons buffer_full and refused, check the sink (drm_sink_errors_total, drm_sink_send_duration_seconds)."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmmessagesdropped

      - alert: DrmScheduleFailed
        # The counter covers a failure that a success follows before the next scrape. It is the same on all nodes, so it
        # is compared across them: increase() would miss a failure while the nodes are replaced. last_over_time bridges
        # scrapes that lack the schedules.
        expr: |
          (
            max by (job, schedule) (last_over_time(drm_cluster_schedule_problem{problem="failed"}[2m])) == 1
            or max by (job, schedule) (last_over_time(drm_cluster_schedule_failures_total[2m]))
              > min by (job, schedule) (min_over_time(drm_cluster_schedule_failures_total[15m]))
          ) unless on (job, schedule) last_over_time(drm_cluster_schedule_paused[2m]) == 1
        labels: {severity: warning}
        annotations:
          summary: "A run of the schedule {{ $labels.schedule }} has failed."
          description: "\"drm describe schedule/{{ $labels.schedule }}\" shows the run and its error. drm does not repeat it; \"drm trigger\" does."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmschedulefailed

      - alert: DrmScheduleNotRunning
        # 20 steps of 15 s are five minutes, which is longer than a deploy takes. Unlike with "for", they need not be
        # consecutive: the problem of a frequent job may end with each run, and come back.
        expr: |
          count_over_time((max by (job, schedule) (drm_cluster_schedule_problem{problem!="failed"}) == 1)[15m:15s]) > 20
            and on (job, schedule) max_over_time(drm_cluster_schedule_problem{problem!="failed"}[5m]) == 1
            unless on (job, schedule) last_over_time(drm_cluster_schedule_paused[2m]) == 1
        labels: {severity: critical}
        annotations:
          summary: "The schedule {{ $labels.schedule }} is not running on time."
          description: "A run is overdue, was missed or hangs, or no process has the schedule. \"drm describe schedule/{{ $labels.schedule }}\" shows the reason."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmschedulenotrunning

      - alert: DrmSchedulesUnknown
        # Covers programs with only Cron, for which DrmEtcdUnreachable has no metric, and an etcd that is merely slow.
        # The ALERTS term keeps the alert firing after the first hour.
        expr: |
          group by (job) (last_over_time(drm_cluster_schedules[1h]) > 0 or ALERTS{alertname="DrmSchedulesUnknown"})
            and on (job) drm_node_info
            unless on (job) drm_cluster_schedules
            unless on (job) ALERTS{alertname="DrmEtcdUnreachable"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No node can read the schedules, so failed and missing runs would go unnoticed."
          description: "Usually etcd is unreachable or slow. Run \"drm doctor\"."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmschedulesunknown

      - alert: DrmEventsLost
        expr: sum by (job, reason) (increase(drm_events_trimmed_total{reason!="passed"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} events were deleted in the last hour before every webhook had delivered them ({{ $labels.reason }})."
          description: "\"drm top\" shows which webhooks are behind. Fix or remove them, or raise that limit in the resource trim/topics."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmeventslost

      - alert: DrmDeliveriesInDoubt
        # The delay gives a "probe" time to resolve the delivery. Deliveries that remain in doubt need an operator.
        expr: sum by (job) (drm_webhook_in_doubt) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} deliveries are in doubt: the receiver may or may not have the event."
          description: "\"drm get webhook\" shows the webhooks, and \"drm deliveries webhook/ID\" the events and reasons. Resolve them with drm replay or drm drop."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmdeliveriesindoubt

      - alert: DrmWebhookDisabled
        expr: sum by (job) (drm_webhook_disabled) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} webhooks are disabled because their receivers are gone or have failed for days."
          description: "\"drm get webhook\" shows the webhooks and reasons. Their events are retained. After fixing the receiver, run \"drm retry webhook/ID\" to resume delivery."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmwebhookdisabled

      - alert: DrmReceiverFailing
        # A circuit breaker opens only after many attempts, so a webhook with few events can fail with a closed breaker.
        expr: |
          sum by (job) (drm_breaker_state{state!="closed"}) > 0
            or sum by (job) (drm_resources{kind="webhook",state=~"failing|auth_failed"}) > 0
              and max by (job) (drm_troubled_resources_oldest_seconds{kind="webhook"}) > 300
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "All delivery attempts of {{ $value }} webhooks have been failing for 15 minutes."
          description: "\"drm deliveries webhook/ID\" shows the latest attempts and responses."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmreceiverfailing

      - alert: DrmBacklogGrows
        # A burst clears within minutes. A backlog that grows for half an hour exceeds the receivers' throughput.
        expr: |
          sum by (job) (drm_event_backlog) > 1000
            and sum by (job) (drm_event_backlog) > sum by (job) (drm_event_backlog offset 15m)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The webhook backlog has {{ $value }} events and is growing."
          description: "\"drm deliveries webhook/ID\" shows each backlog, and \"drm get webhook\" shows disabled or failing webhooks. Raise concurrency or rate_limit, or check the receiver."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmbackloggrows

      - alert: DrmDeadLetters
        expr: sum by (job) (increase(drm_deliveries_total{outcome="dead_lettered"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} events were dead-lettered in 15 minutes."
          description: "\"drm deliveries webhook/ID --dead\" shows the events and reasons. drm replay can resend them while they are in the event log."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmdeadletters

      - alert: DrmViewDiffers
        expr: increase(drm_reconcile_differences_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A full listing on {{ $labels.instance }} found changes that its etcd watch had missed."
          description: "This cannot cause a resource to run twice, but it is a bug. Please report it."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmviewdiffers
