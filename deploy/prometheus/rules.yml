# Alerts for drm. Each says what is broken for users of the cluster, and where to look first. What every
# metric means is in docs/metrics.md, and each alert has a section in docs/runbooks.md.
# Tested by rules_test.yml: promtool test rules rules_test.yml
groups:
  - name: drm
    rules:
      - alert: DrmAllNodesGone
        # The last six hours say that there were nodes; after that, those that are still among the targets do.
        expr: |
          group by (job) (last_over_time(drm_node_info[6h]) or ALERTS{alertname="DrmNodeGone"})
            unless on (job) drm_node_info
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of drm answers: nothing is held."
          description: "See on their machines whether they run, and what their logs end with. If there are to be none, this ends by itself within six hours."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmallnodesgone

      - alert: DrmNodeGone
        # Only what was a node counts, whatever its job is called, and it counts for as long as it is gone.
        expr: |
          up == 0 and on (job, instance)
            (last_over_time(drm_node_info[1h]) or ALERTS{alertname="DrmNodeGone"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not answered for two minutes."
          description: "The others have taken over what it held, if they have room. See whether it runs; if it is gone for good, take it out of Prometheus' targets."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmnodegone

      - alert: DrmFewerNodes
        # For nodes that are no target any more once they are gone, as in Kubernetes. The median forgets those that are
        # there for the length of a rollout only, and after an hour takes what is left for what there should be.
        expr: |
          max by (job) (sum by (job, instance) (drm_cluster_nodes))
            < quantile_over_time(0.5, max by (job) (sum by (job, instance) (drm_cluster_nodes))[2h:1m])
            unless on (job) ALERTS{alertname="DrmNodeGone"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has {{ $value }} nodes, fewer than it had."
          description: "\"drm nodes\" lists them. If that was meant, it ends by itself within an hour."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmfewernodes

      - alert: DrmWorkerCrashLooping
        # The supervisor exits with its worker, so the node itself may never be scraped. The other nodes count its crashes.
        expr: max by (job, crashed_node) (drm_cluster_recent_crashes) >= 3
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.crashed_node }} has crashed {{ $value }} times in 20 minutes."
          description: "Each crash interrupts its resources. Read the node's log before each restart, and check its memory limit."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmworkercrashlooping

      - alert: DrmNodeRestarting
        # A crash loop without a witness: that of a single node, of all nodes together, or of a node that never joins.
        expr: |
          changes(process_start_time_seconds[20m]) >= 3
            and on (job, instance) last_over_time(drm_node_info[20m])
            unless on (job) ALERTS{alertname="DrmWorkerCrashLooping"}
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has restarted at least {{ $value }} times in 20 minutes."
          description: "Unless the restarts were intended, the node is in a crash loop. Read its log before each restart."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmnoderestarting

      - alert: DrmEtcdCertificateExpiring
        # For certificates that are renewed later than this, lower the thresholds of both certificate alerts.
        expr: 86400 <= drm_etcd_client_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The etcd client certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          description: "Renew the certificate and replace its files. No restart is needed."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmetcdcertificateexpiring

      - alert: DrmEtcdCertificateCritical
        expr: (drm_etcd_client_certificate_expiry_timestamp_seconds > 0) - time() < 86400
        labels: {severity: critical}
        annotations:
          summary: "The etcd client certificate of {{ $labels.instance }} expires within a day, or has expired."
          description: "With an expired certificate the node stops all resources when it has to reconnect. Replace the files now."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmetcdcertificatecritical

      - alert: DrmEtcdNearlyFull
        # At 90 % events are refused, and a full etcd takes no claims. It also counts what has become free in its file,
        # and is only then in the way when nearly all is taken. Before 3.6 etcd doesn't say what its quota is.
        expr: >-
          max by (job) (drm_etcd_used_bytes / (drm_etcd_quota_bytes > 0)) > 0.8
          or max by (job) (drm_etcd_file_bytes / (drm_etcd_quota_bytes > 0)) > 0.95
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "etcd is {{ $value | humanizePercentage }} full; when it is full, nothing is taken over."
          description: "Have it compact its history and defragment it, let trim/topics keep less, or raise --quota-backend-bytes."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmetcdnearlyfull

      - alert: DrmResourcesUnowned
        # A takeover after the loss of a machine takes at most the TTL (8 s) and two seconds; "deleted" one TTL more.
        expr: max by (job, reason) (drm_cluster_resources_unowned_oldest_seconds{reason!~"paused|invalid"}) > 60
        labels: {severity: critical}
        annotations:
          summary: "Resources have had no holder for {{ $value | humanizeDuration }} ({{ $labels.reason }})."
          description: "GET /v1/cluster on any node lists examples and says what each of them waits for."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmresourcesunowned

      - alert: DrmUnownedGrows
        # How many there are, for reasons whose waiting time a restarted node can't know.
        expr: max by (job) (drm_cluster_resources_unowned{reason="waiting"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} resources wait for a holder and none takes them."
          description: "Compare drm_view_revision of the nodes, and look at drm_etcd_request_errors_total."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmunownedgrows

      - alert: DrmNodeFenced
        # As short as a scrape each minute allows: whoever is still without leases is DrmNoTerm.
        expr: increase(drm_fenced_total[3m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lost trust in its leases and stopped everything it held."
          description: "etcd did not answer its renewals in time: look at drm_lease_keepalive_duration_seconds and at etcd."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmnodefenced

      - alert: DrmLeaseTrustLow
        # Renewals come twice a second, so a healthy node stays near the full window (4.9 s with a TTL of 8 s).
        # 0 is a node between terms; that is DrmNoTerm.
        expr: 0 < max_over_time(drm_lease_trust_seconds[1m]) < 2.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value | humanizeDuration }} from stopping everything, at best, for a minute."
          description: "Renewals are slow: look at drm_lease_keepalive_duration_seconds and at etcd's disks and network."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmleasetrustlow

      - alert: DrmEtcdUnreachable
        # A node without contact exports no drm_cluster_ gauges, so the alerts about unowned resources stay silent.
        expr: min by (job) (drm_view_stale_seconds) > 15
        labels: {severity: critical}
        annotations:
          summary: "No node has had contact with etcd for {{ $value | humanizeDuration }}."
          description: "Nodes stop all resources without etcd. Check it with \"etcdctl endpoint health\", and the network to it; they resume by themselves."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmetcdunreachable

      - alert: DrmNoTerm
        expr: max_over_time(drm_lease_trust_seconds[1m]) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no lease and can hold nothing."
          description: "GET /readyz?verbose on that node says why; most often etcd is out of reach."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmnoterm

      - alert: DrmLoopStuck
        expr: time() - (drm_stats_timestamp_seconds > 0) > 30
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The loop of {{ $labels.instance }} has not moved for {{ $value | humanizeDuration }}."
          description: "Restart it after saving /debug/pprof/goroutine?debug=2 from its debug listener, and report it."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmloopstuck

      - alert: DrmInvalidSpecs
        expr: sum by (job, kind) (drm_invalid_specs) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} specs of kind {{ $labels.kind }} were refused; their last good ones go on."
          description: "GET /v1/resources?kind={{ $labels.kind }} shows them with state invalid and what is wrong."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drminvalidspecs

      - alert: DrmUnreadableResources
        expr: max by (job) (drm_cluster_resources_unowned{reason="invalid"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} resources have no holder because their spec or key can't be read."
          description: "GET /v1/cluster lists them with what to mend."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmunreadableresources

      - alert: DrmRunnerFailing
        # One failure is life; a resource that fails again and again does so at least once a minute.
        expr: sum by (job, kind) (increase(drm_runner_failures_total[5m])) > 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Resources of kind {{ $labels.kind }} failed {{ $value | humanize }} times in 5 minutes."
          description: "GET /v1/resources?kind={{ $labels.kind }} shows last_error of each."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmrunnerfailing

      - alert: DrmResourceFailing
        # Those that try again by themselves, as a websocket does that is answered 404, never end with an error. Two
        # minutes bridge a move to another node.
        expr: max by (job, kind) (max_over_time(drm_troubled_resources_oldest_seconds{kind!="webhook"}[2m])) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A resource of kind {{ $labels.kind }} has been in trouble for {{ $value | humanizeDuration }}."
          description: "\"drm get {{ $labels.kind }}\" shows which, and why."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmresourcefailing

      - alert: DrmNodeAiling
        expr: drm_node_weight_ratio < 1 and drm_node_weight_ratio > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Resources fail on {{ $labels.instance }} that run on other nodes; it asks for {{ $value | humanizePercentage }} of its load."
          description: "Look at what this machine has and others lack: its network, DNS, proxy, secrets, clock. \"drm nodes\" says what it found; it recovers by itself."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmnodeailing

      - alert: DrmMessagesDropped
        expr: sum by (job, kind, reason) (increase(drm_messages_dropped_total[15m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} messages of kind {{ $labels.kind }} were dropped in 15 minutes ({{ $labels.reason }})."
          description: "buffer_full and refused: look at the sink (drm_sink_errors_total, drm_sink_send_duration_seconds)."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmmessagesdropped

      - alert: DrmEventsLost
        expr: sum by (job, reason) (increase(drm_events_trimmed_total{reason!="passed"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} events were deleted in an hour that not every webhook has delivered ({{ $labels.reason }})."
          description: "\"drm get webhook\" shows which are behind. Mend or remove them, or raise that bound of resource trim/topics."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmeventslost

      - alert: DrmDeliveriesInDoubt
        # A receiver that is asked ("probe") has some minutes to answer; what is held waits for a person.
        expr: sum by (job) (drm_webhook_in_doubt) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} events may have reached their receiver, and nobody knows."
          description: "\"drm get webhook\" shows whose, \"drm deliveries webhook/ID\" which and why; decide with drm replay or drm drop."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmdeliveriesindoubt

      - alert: DrmWebhookDisabled
        expr: sum by (job) (drm_webhook_disabled) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} webhooks deliver nothing: their receivers are gone, or have failed for days."
          description: "\"drm get webhook\" shows which and why. Their events wait; \"drm retry webhook/ID\" has them sent once it is mended."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmwebhookdisabled

      - alert: DrmReceiverFailing
        # A breaker opens after many attempts; a webhook with few events may have none that is taken, and no open breaker.
        expr: |
          sum by (job) (drm_breaker_state{state!="closed"}) > 0
            or sum by (job) (drm_resources{kind="webhook",state=~"failing|auth_failed"}) > 0
              and max by (job) (drm_troubled_resources_oldest_seconds{kind="webhook"}) > 300
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} webhooks have been sending next to nothing for 15 minutes: every attempt is in vain."
          description: "\"drm deliveries webhook/ID\" shows the last attempts and what was answered."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmreceiverfailing

      - alert: DrmBacklogGrows
        # A burst is worked off within minutes; one that grows for half an hour is more than the receivers take.
        expr: |
          sum by (job) (drm_event_backlog) > 1000
            and sum by (job) (drm_event_backlog) > sum by (job) (drm_event_backlog offset 15m)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} events have not been taken up by their webhooks, and they become more."
          description: "\"drm deliveries webhook/ID\" shows how many of each. Raise concurrency or rate_limit, or ask the receiver; \"drm get webhook\" shows which are disabled or failing."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmbackloggrows

      - alert: DrmDeadLetters
        expr: sum by (job) (increase(drm_deliveries_total{outcome="dead_lettered"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} events were given up in 15 minutes."
          description: "\"drm deliveries webhook/ID --dead\" shows which and why; drm replay sends them once more, until dead_letter.retention is over."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmdeadletters

      - alert: DrmViewDiffers
        expr: increase(drm_reconcile_differences_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A full listing on {{ $labels.instance }} found what its watch had not told."
          description: "Nothing is held twice by it, but it should not happen: please report it."
          runbook_url: https://github.com/drm-cluster/drm/blob/main/docs/runbooks.md#drmviewdiffers
