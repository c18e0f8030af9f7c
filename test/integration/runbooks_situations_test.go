//go:build linux && e2e

package integration

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/ports"
)

// stages has a situation for each section of the runbooks. A stage begins with the nodes n1 and n2, which hold the
// websockets r0 to r3.
var stages = []stage{
	{name: "resources", members: 1, nodeFlags: []string{noExpiry}, situations: resourceSituations},
	{name: "webhooks", members: 1, nodeFlags: []string{noExpiry}, situations: append(webhookSituations, scheduleSituations...)},
	{name: "nodes", members: 1, nodeFlags: []string{noExpiry}, situations: nodeSituations},
	{name: "outage", members: 3, situations: outageSituations},
	{name: "member", members: 3, nodeFlags: []string{noExpiry}, certificates: true, situations: memberSituations},
	{name: "certificates", members: 3, nodeFlags: []string{noExpiry}, certificates: true, situations: certificateSituations},
	{name: "full", members: 1, etcdFlags: smallEtcd, nodeFlags: []string{noExpiry}, situations: fullSituations},
}

var resourceSituations = []situation{
	{section: "Troubleshooting", steps: []step{{command: "drm doctor", want: `(?s)^drm OK.*rights +not checked.*node n1 responds`}}},
	{
		section: "Compare the nodes",
		cause: func(s *site) {
			for _, id := range []string{"a", "b", "c"} {
				s.putSpec("websocket/"+id, `{"url": "ws://127.0.0.1:1/", "requires": {"node": "n2"}}`)
				awaitTrouble("websocket/" + id)(s)
			}
		},
		steps: []step{
			{command: "drm doctor", code: 1, want: `^drm WARNING - resources: 3 of \d resources fail on node n2, and 0 of \d on the others`},
			{command: "drm get --state troubled", want: `websocket/a .* n2 `},
		},
		after: func(s *site) { s.expectShell("drm-deployer", "drm remove websocket/a websocket/b websocket/c", 0, "") },
	},
	{
		// Only a bug makes a watch miss a change, so the metric is only shown to exist.
		section: "DrmViewDiffers", cause: func(*site) {}, adapt: []string{"> 0", "== 0"},
		steps: []step{{command: "etcdctl alarm list", want: `^$`}},
	},
	{
		section: "DrmCertificateExpiring", cause: func(s *site) { s.putWithCertificate("soon", 7*24*time.Hour) },
		steps: []step{{command: "drm doctor", code: 1, want: `certificate in a spec on node n\d expires on .*soon\.crt, CN=soon`}},
	},
	{
		section: "DrmCertificateCritical", cause: func(s *site) { s.putWithCertificate("old", -time.Minute) },
		steps: []step{{command: "drm doctor", code: 2, want: `certificate in a spec on node n\d expired on .*old\.crt, CN=old`}},
	},
	{
		section: "DrmResourcesUnowned", adapt: []string{"> 60", "> 1"}, fill: []string{"KIND/ID", "websocket/far"},
		cause: func(s *site) { s.putSpec("websocket/far", s.spec("far", `, "requires": {"zone": "mars"}`)) },
		steps: []step{{command: "drm explain KIND/ID", want: `(?s)reason +requires.*n1 .*zone.*n2 .*zone`}},
	},
	{
		section: "DrmInvalidSpecs",
		cause:   func(s *site) { s.putSpec("websocket/r0", s.spec("r0", `, "colour": "red"`)) },
		steps:   []step{{command: "drm get --state invalid", want: `websocket/r0 .*colour`, before: awaitTrouble("websocket/r0")}},
	},
	{
		section: "DrmUnreadableResources", fill: []string{"KEY", "/drm/resources/websocket/broken"},
		cause: func(s *site) { s.putSpec("websocket/broken", "{url") },
		steps: []step{
			{command: "drm get --state troubled", want: `websocket/broken .*invalid`},
			{command: "etcdctl del KEY", want: `^1\n$`},
		},
	},
	{
		section: "DrmRunnerFailing", adapt: []string{"> 3", "> 0"}, fill: []string{"KIND/ID", "job/crashing", "KIND", "job"},
		cause: func(s *site) {
			_, err := s.LaunchWork("n3", "job", []string{"false"}, "--listen="+s.addresses["n3"])
			s.must(err)
			s.putSpec("job/crashing", "{}")
		},
		steps: []step{
			{command: "drm get KIND --state troubled", want: `job/crashing .*exit`, before: awaitTrouble("job/crashing")},
			{command: "drm retry KIND/ID", want: `job/crashing`},
		},
	},
	{
		section: "DrmResourceFailing", adapt: []string{"> 600", "> 1", `kind!="webhook"`, `kind="http_poll"`},
		fill:  []string{"KIND/ID", "http_poll/gone", "KIND", "http_poll"},
		cause: func(s *site) { s.putSpec("http_poll/gone", fmt.Sprintf(`{"url":%q}`, s.serve(http.NotFound))) },
		steps: []step{
			{command: "drm get KIND --state troubled", want: `http_poll/gone .*404`, before: awaitTrouble("http_poll/gone")},
			{command: "drm retry KIND/ID", want: `http_poll/gone`},
			{command: "drm pause KIND/ID", want: `paused`},
		},
	},
	{
		section: "DrmMessagesDropped",
		cause: func(s *site) {
			s.putSpec("websocket/lossy", s.spec("lossy", `, "filter": "data.price > 1"`))
			s.keepSending(`{"price": "unknown"}`)
		},
		steps: []step{{command: "drm get --state troubled", want: `websocket/lossy .*filter`, before: awaitTrouble("websocket/lossy")}},
		after: func(s *site) { s.awaitLog("messages lost") },
	},
	{
		section: "Troubleshooting by symptom", fill: []string{"KIND/ID", "websocket/r1", "ID", "shop", "NAME", "nightly"},
		cause: func(s *site) {
			s.putWebhookTo("shop", http.StatusServiceUnavailable, "")
			s.awaitOutput("drm deliveries webhook/shop", "503")
			s.startSchedule("nightly", "false")
			s.awaitOutput("drm get schedules", "failed")
		},
		steps: []step{
			{command: "drm help exit-codes", want: `(?m)^ *69 `},
			// The exit code is that of the certificate that has expired in an earlier situation.
			{command: "drm doctor", code: 2, want: `websocket/stray is not the key of a resource`, before: func(s *site) {
				s.expectShell("root", "etcdctl put /drm/websocket/stray {}", 0, "OK")
			}},
			{command: "drm explain KIND/ID", fill: []string{"KIND/ID", "websocket/far"}, want: `zone=mars`},
			{command: "drm history", want: `n2 joined`},
			{command: "drm tail KIND/ID", fill: []string{"KIND/ID", "websocket/r1 --limit 1"}, want: `"price"`},
			{command: "drm deliveries webhook/ID", want: `503 Service Unavailable`},
			{command: "drm test webhook/ID", code: 1, want: `503`},
			{command: "drm describe schedule/NAME", want: `failed`},
			{
				command: "drm drain NODE --deadline 10s", fill: []string{"10s", "1s"}, code: 1, want: `websocket/`,
				before: func(s *site) { s.must(s.findNode("n1").Freeze(s.ctx)) },
			},
		},
	},
}

var webhookSituations = []situation{
	{
		section: "Undo a bad prune", fill: []string{"ID", "pruned", "--since TIME --until TIME", "--since 1h --until 0s", "--prune", "--prune -f specs"},
		cause: func(s *site) {
			url := s.serve(func(http.ResponseWriter, *http.Request) {})
			s.expectShell("drm-deployer", fmt.Sprintf(`mkdir -p specs/webhook && cd specs/webhook &&
				echo '{"url":%q,"topics":["pruned"]}' | tee kept.json >pruned.json && drm apply -f ..`, url), 0, "")
			s.expectShell("drm-publisher", "drm publish pruned --data 1 && mv specs/webhook/pruned.json .", 0, "")
			s.awaitOutput("drm get trim/topics", `held`)
		},
		steps: []step{
			{command: "drm apply --prune", role: "drm-deployer", want: `webhook/pruned`},
			{command: "drm pause trim/topics", want: `paused`},
			{command: "drm remove trim/topics", want: `removed`},
			{command: `drm put trim/topics '{"paused": true}'`, want: `is put`},
			{command: "drm resume trim/topics", want: `resumed`, before: func(s *site) {
				s.expectShell("drm-deployer", "mv pruned.json specs/webhook && drm apply -f specs", 0, "webhook/pruned")
				s.awaitOutput("drm get webhook/pruned", `held`)
			}},
			{command: "drm deliveries webhook/ID", want: `webhook/pruned`},
			{command: "drm replay webhook/ID --since TIME --until TIME", want: `(?i)event`},
		},
	},
	{
		section: "DrmDeliveriesInDoubt", fill: []string{"ID", "doubt", "OTHER_EVENT", "doubt-2", "EVENT", "doubt-1"},
		cause: func(s *site) { s.putWebhookTo("doubt", http.StatusGatewayTimeout, "") },
		steps: []step{
			{command: "drm deliveries webhook/ID", want: `doubt/doubt-1 +in doubt`, before: awaitDeliveries("doubt", "2 in doubt")},
			{command: "drm replay webhook/ID EVENT", want: `1 event to be sent`, before: fixReceiver},
			{command: "drm drop webhook/ID OTHER_EVENT", want: `1 event dropped`},
		},
		after: awaitDeliveries("doubt", nothingLeft),
	},
	{
		section: "DrmWebhookDisabled", fill: []string{"ID", "gone"},
		cause: func(s *site) { s.putWebhookTo("gone", http.StatusGone, `, "retry": {"schedule": ["1s", "1s", "1s"]}`) },
		steps: []step{{command: "drm retry webhook/ID", want: `webhook/gone`, before: func(s *site) {
			awaitTrouble("webhook/gone")(s)
			fixReceiver(s)
		}}},
		after: awaitDeliveries("gone", nothingLeft),
	},
	{
		section: "DrmReceiverFailing", adapt: []string{"> 300", "> 1"}, fill: []string{"ID", "down"},
		cause: func(s *site) {
			s.putWebhookTo("down", http.StatusServiceUnavailable, `, "retry": {"schedule": ["1h"]}`)
		},
		steps: []step{
			{command: "drm deliveries webhook/ID", want: `503 .*the receiver's reason`, before: awaitDeliveries("down", "2 waiting")},
			{command: "drm replay webhook/ID --all-waiting", want: `2 events to be sent`, before: fixReceiver},
		},
		after: awaitDeliveries("down", nothingLeft),
	},
	{
		section: "DrmDeadLetters", fill: []string{"ID", "strict"},
		cause: func(s *site) { s.putWebhookTo("strict", http.StatusBadRequest, `, "retry": {"on_status": ["5xx"]}`) },
		steps: []step{
			{command: "drm deliveries webhook/ID --dead", want: `strict/strict-1 +dead .*400`, before: awaitDeliveries("strict", "2 dead")},
			{command: "drm replay webhook/ID --all-dead", want: `2 events to be sent`, before: fixReceiver},
		},
		after: awaitDeliveries("strict", nothingLeft),
	},
	{
		section: "DrmBacklogGrows", adapt: []string{"offset 15m", "offset 3s"},
		cause: func(s *site) {
			s.putWebhookTo("slow", http.StatusOK, `, "rate_limit": {"rate": "1/m"}`)
			events := map[string]string{}
			for i := range 1200 {
				events[fmt.Sprint("topics/slow/e-", i)] = "1"
			}
			s.must(s.PutAll(s.ctx, events))
		},
		steps: []step{{command: "drm top", want: `webhook/slow .* 1\d{3} `}},
	},
	{
		section: "DrmEventsLost",
		cause:   func(s *site) { s.putSpec("trim/topics", `{"max_events": 10}`) },
		steps: []step{
			{command: "drm top", want: `webhook/slow( +\S+){3} +[1-9]`},
			{command: "drm get webhook", want: `webhook/slow`},
		},
	},
}

var scheduleSituations = []situation{
	{
		section: "DrmScheduleFailed", fill: []string{"NAME", "backup"},
		cause: func(s *site) { s.startSchedule("backup", "test -e repaired") },
		steps: []step{
			{command: "drm describe schedule/NAME", want: `cron-host .*failed: exit code 1`},
			{command: "drm trigger schedule/NAME", want: `schedule/backup`, before: func(s *site) {
				s.must(os.WriteFile(filepath.Join(s.shellDir, "repaired"), nil, 0o600))
			}},
		},
		after: func(s *site) { s.awaitOutput("drm describe schedule/backup", "succeeded") },
	},
	{section: "Schedule alerts", fill: []string{"NAME", "backup"}, steps: []step{{command: "drm describe schedule/NAME", want: `(?s)cron-host.*succeeded.*failed`}}},
	{
		section: "DrmScheduleNotRunning", adapt: []string{"[15m:15s]) > 20", "[1m:1s]) > 0"}, fill: []string{"NAME", "retired"},
		cause: func(s *site) {
			stop := s.startSchedule("retired", "true")
			s.awaitOutput("drm get schedules", `retired .* succeeded`)
			stop()
			s.startSchedule("late", "sleep 1h")
			s.awaitOutput("drm get schedules", `late .* running`)
			s.startSchedule("skipped", "true", "--wait=0")
			s.awaitOutput("drm describe schedule/skipped", `was skipped`)
		},
		steps: []step{
			{command: "drm remove schedule/NAME", want: `removed`},
			{command: "drm get locks", want: `late .*cron-host`},
			{command: "drm trigger schedule/NAME", fill: []string{"NAME", "skipped"}, want: `schedule/skipped`},
		},
	},
	{
		section: "Stop a hung run", fill: []string{"NAME", "hung", "PID", "$(cat hung.pid)"},
		cause: func(s *site) {
			s.startSchedule("hung", "sleep 1h", "--finish-timeout=1h")
			s.awaitOutput("drm get schedules", `hung .* running`)
		},
		steps: []step{
			{command: "drm describe schedule/NAME", want: `cron-host .*running`},
			{command: "drm pause schedule/NAME", want: `paused`},
			{command: "pgrep -a -o -f '^[^ ]*drm exec NAME '", want: `^\d+ drm exec hung `},
			{command: "while kill PID; do sleep 1; done", want: `No such process`},
			{command: "drm resume schedule/NAME", want: `schedule/hung`},
		},
		after: func(s *site) { s.awaitOutput("drm describe schedule/hung", "interrupted") },
	},
}

var nodeSituations = []situation{
	{
		section: "DrmFewerNodes", adapt: []string{"[2h:1m]", "[1m:500ms]"},
		cause: func(s *site) {
			s.putSpec("websocket/pinned", s.spec("pinned", `, "requires": {"disk": "ssd"}`))
			_, err := s.findNode("n2").Leave(s.ctx)
			s.must(err)
		},
		steps: []step{{command: "drm history --since 2h", want: `n2 left`}},
	},
	{
		section: "DrmNodeGone", adapt: []string{"up == 0", `up{instance="n3"} == 0`},
		cause: func(s *site) {
			s.startScraped("n3", "--label=disk=ssd")
			s.awaitAllHeld(5)
			s.crash("n3")
		},
		steps: []step{
			{command: "drm nodes", want: `n3 +down`},
			{command: "drm get --state pending", want: `websocket/pinned .*disk=ssd`},
		},
	},
	{
		section: "DrmWorkerCrashLooping", fill: []string{"NODE", "n3"},
		cause: func(s *site) {
			for range 2 {
				s.startNode("n3", "--label=disk=ssd")
				s.awaitAllHeld(5)
				s.crash("n3")
			}
		},
		steps: []step{
			{command: "drm cordon NODE --force", want: `cordoned`},
			{command: "drm history --node NODE", want: `(?s)(n3 died.*){3}`},
			{command: "drm uncordon NODE", want: `n3`},
		},
	},
	{
		section: "DrmNodeAiling",
		cause: func(s *site) {
			s.startNode("n4", "--egress-allow-loopback=false")
			s.putResources(4, 12)
		},
		steps: []step{{command: "drm nodes", want: `n4 +ailing .*resources fail here`}},
		after: func(s *site) {
			s.crash("n4")
			s.expectShell(onCallRole, "drm nodes | grep ^n4", 0, `^n4 +down .*it held [^;]*\n$`) // one row, and no cordon
		},
	},
	{
		section: "DrmAllNodesGone",
		cause:   func(s *site) { s.crash("n1") },
		steps:   []step{{command: "drm nodes", want: `n1 +down`}},
	},
	{
		section: "DrmNodeRestarting",
		cause: func(s *site) {
			awaitTakeover := func() { s.awaitOutput("drm doctor", `12 resources held`) }
			for range 2 {
				s.startScraped("n1")
				awaitTakeover()
				s.crash("n1")
			}
			s.debugAddress = ports.Take(s.t, "127.0.0.1")
			s.startScraped("n1", "--debug-listen="+s.debugAddress)
			awaitTakeover()
		},
		steps: []step{{command: "drm doctor", code: 1, want: `node n1 is in a crash loop`}},
	},
	{
		// Only a bug stalls the loop. The alert's other cause is that Prometheus' clock is ahead.
		section: "DrmLoopStuck", cause: func(*site) {}, adapt: []string{"timestamp(", "60 + timestamp("},
		steps: []step{{command: "/debug/pprof/goroutine?debug=2", want: `cluster\.\(\*Loop\)`}},
	},
}

var outageSituations = []situation{
	{
		section: "DrmNoTerm", adapt: []string{"[1m]", "[3s]"},
		cause: func(s *site) {
			s.must(s.Put(s.ctx, "schedules/backup", `{"expression":"@every 240000h","due":"2024-10-04T00:00:00Z"}`))
			// On a busy machine, a fenced node may take over a second to stop, and be killed. This one has its --grace.
			_, err := s.LaunchWork("n5", "job", []string{"true"}, "--listen="+s.addresses["n5"], "--ttl=40s", "--grace=8s")
			s.must(err)
			s.awaitQuery(`drm_cluster_schedules > 0 and drm_lease_trust_seconds{instance="n5"} > 0`, time.Now())
			s.etcd.Members[1].Kill()
			s.etcd.Members[2].Kill()
		},
	},
	{
		section: "DrmEtcdUnreachable",
		steps:   []step{{command: "etcdctl endpoint health", code: 1, want: `(?s)(is unhealthy.*){3}`}},
	},
	{
		section: "DrmSchedulesUnknown",
		steps:   []step{{command: "drm doctor", code: 2, want: `^drm CRITICAL - .*endpoints`}},
		after:   func(s *site) { s.awaitLog("the metrics omit the schedules") },
	},
	{
		section: "DrmNodeFenced", adapt: []string{"drm_fenced_total", `drm_fenced_total{instance="n5"}`},
		after: func(s *site) {
			s.etcd.Members[1].Restart()
			s.etcd.Members[2].Restart()
			s.awaitQuery(`drm_lease_trust_seconds{instance="n5"} > 0`, time.Now())
		},
	},
	{
		section: "DrmEtcdCertificateExpiring",
		cause: func(s *site) {
			s.startWithCertificates(map[string]time.Duration{"n3": 7 * 24 * time.Hour, "n4": time.Hour})
		},
	},
	{section: "DrmEtcdCertificateCritical"},
}

// findThirdMember is a shell expression for the ID of etcd's third member.
const findThirdMember = `$(etcdctl member list | grep -F "$(cat peer-url)" | cut -d, -f1)`

// findLeader is a shell expression for the endpoint of etcd's leader, which is one of the first two members.
const findLeader = `$(ETCDCTL_ENDPOINTS=${ETCDCTL_ENDPOINTS%,*} etcdctl endpoint status | grep ', true, false, ' | cut -d, -f1)`

var memberSituations = []situation{
	{
		section: "DrmEtcdMemberLost", cause: func(s *site) {
			s.must(os.WriteFile(filepath.Join(s.shellDir, "peer-url"), []byte(s.etcd.Members[2].PeerURL+","), 0o600))
			s.etcd.Members[2].Kill()
			s.etcd.Members[0].WaitReady()
		},
		steps: []step{{command: "drm doctor", code: 1, want: `^drm WARNING - .*one endpoint is unavailable.*connection refused`}},
	},
	{
		section: "DrmEtcdMemberLost", cause: func(s *site) { s.etcd.Members[2] = s.etcd.Members[2].StartAlone() },
		fill: []string{"MEMBER_ID", findThirdMember, "MEMBER_NAME", "m2", "PEER_URL", "$(tr -d , <peer-url)"},
		steps: []step{
			{command: "drm doctor", code: 2, want: `^drm CRITICAL - cluster: the endpoints belong to different etcd clusters`},
			{command: "etcdctl member list -w table", role: "root", want: `started +\S +m2 `, before: func(s *site) { s.etcd.Members[2].Kill() }},
			{command: "etcdctl member remove MEMBER_ID", role: "root", want: `Member +\w+ removed`},
			{
				command: "etcdctl member add MEMBER_NAME --learner --peer-urls PEER_URL", role: "root", want: `ETCD_INITIAL_CLUSTER_STATE="existing"`,
				// etcd adds a member only once the others have been connected for 5 s
				before: func(s *site) { s.awaitQuery("time() - process_start_time_seconds > 6", s.causedAt) },
			},
			{
				command: "etcdctl endpoint status -w table", role: "root", want: `IS LEADER(?s:.*) true `,
				fill: []string{"etcdctl", "ETCDCTL_ENDPOINTS=${ETCDCTL_ENDPOINTS%,*} etcdctl"}, // only the healthy members
				before: func(s *site) {
					s.etcd.Members[2] = s.etcd.Members[2].StartEmpty(s.formatInitialCluster(), "--initial-cluster-state=existing")
				},
			},
			{
				command: "ETCDCTL_ENDPOINTS=LEADER_ENDPOINT etcdctl member promote NEW_ID", role: "root", want: `Member +\w+ promoted`,
				fill: []string{
					"ETCDCTL_ENDPOINTS=LEADER_ENDPOINT", "until ETCDCTL_ENDPOINTS=" + findLeader,
					"NEW_ID", findThirdMember + " 2>/dev/null; do :; done",
				},
			},
			{command: "drm doctor", want: `^drm OK`, before: func(s *site) { s.etcd.Members[2].WaitReady() }},
			{command: "etcdctl member update MEMBER_ID --peer-urls PEER_URL", role: "root", want: `Member +\w+ updated`},
		},
		after: func(s *site) {
			s.awaitEndpointsUp()
			s.expectNoChurn(s.causedAt)
		},
	},
}

// formatInitialCluster returns etcd's flag that lists all members.
func (s *site) formatInitialCluster() string {
	var members []string
	for _, m := range s.etcd.Members {
		members = append(members, m.Name+"="+m.PeerURL)
	}
	return "--initial-cluster=" + strings.Join(members, ",")
}

var fullSituations = []situation{
	{
		// These nodes have a TTL of an hour, so the threshold is five seconds below their full trust window.
		section: "DrmLeaseTrustLow", adapt: []string{"[1m]", "[3s]", "< 2.5", "< max_over_time(drm_lease_trust_seconds[5m]) - 5"},
		cause: func(s *site) { s.etcd.Members[0].Stop() },
		steps: []step{{command: "drm bench --resources 100", role: "root", want: `TTL`, before: func(s *site) { s.etcd.Members[0].Cont() }}},
	},
	{
		section: "DrmEtcdNearlyFull", fill: []string{"drm edit", `EDITOR="sed -i s/100000/90000/" drm edit`},
		cause: func(s *site) {
			s.putWebhookTo("shop", http.StatusOK, "")
			s.awaitOutput("drm get trim/topics", `held`)
			s.fillEtcd(func(i int) string { return fmt.Sprint("/drm/topics/orders/o-", i) }, func() bool {
				status, err := pb.NewMaintenanceClient(s.Client.ActiveConnection()).Status(s.ctx, &pb.StatusRequest{})
				s.must(err)
				return status.DbSizeInUse > smallQuota*81/100 || status.DbSize > smallQuota*955/1000
			})
		},
		steps: []step{
			// The size of the free pages decides between a warning and a critical finding.
			{command: "drm doctor", fill: []string{"drm", "! drm"}, want: `^drm \w+ - quota.* [89]\d % of etcd's quota is used`},
			{command: "drm edit trim/topics", want: `trim/topics`},
		},
	},
	{
		section: "DrmUnownedGrows",
		cause: func(s *site) {
			s.fillEtcd(func(i int) string { return fmt.Sprint("/other/", i) }, nil)
			s.crash("n2")
		},
		steps: []step{{command: "drm doctor", code: 2, want: `^drm CRITICAL - alarm.*NOSPACE`}},
	},
	{section: "DrmEtcdAlarm", steps: []step{{command: "etcdctl alarm list", want: `alarm:NOSPACE`}}},
	{
		section: "DrmNoTerm", adapt: []string{"[1m]", "[3s]"},
		cause: func(s *site) {
			node, err := s.Client.Get(s.ctx, "/drm/nodes/n1")
			s.must(err)
			_, err = s.Client.Revoke(s.ctx, clientv3.LeaseID(node.Kvs[0].Lease)) // the alarm rejects a new one
			s.must(err)
		},
		steps: []step{{command: "/readyz?verbose", want: `NOSPACE`}, {command: "etcdctl alarm list", want: `alarm:NOSPACE`}},
	},
}

// nothingLeft is in the output of drm deliveries once all events are delivered or dropped.
const nothingLeft = `0 sending, 0 waiting, 0 in doubt, 0 dead`

func awaitDeliveries(id, pattern string) func(*site) {
	return func(s *site) { s.awaitOutput("drm deliveries webhook/"+id, pattern) }
}

// awaitTrouble waits until a resource's holder has stored its error, which may follow the metric by a second.
func awaitTrouble(resource string) func(*site) {
	return func(s *site) { s.awaitOutput("drm get "+resource, " troubled ") }
}

func fixReceiver(s *site) { s.fixed.Store(true) }

// putWebhookTo puts a webhook, with more in its spec, whose receiver responds with status until fixReceiver is called.
// It publishes ID-1 and ID-2 in the webhook's topic, ID.
func (s *site) putWebhookTo(id string, status int, more string) {
	s.fixed.Store(false)
	url := s.serve(func(w http.ResponseWriter, _ *http.Request) {
		if !s.fixed.Load() {
			http.Error(w, "the receiver's reason", status)
		}
	})
	s.putSpec("webhook/"+id, fmt.Sprintf(`{"url": %q, "topics": [%q]%s}`, url, id, more))
	for _, n := range []string{"1", "2"} {
		s.must(s.Put(s.ctx, "topics/"+id+"/"+id+"-"+n, n))
	}
}

// keepSending sends a message to every websocket, ten times a second, until the test ends.
func (s *site) keepSending(message string) {
	done := make(chan struct{})
	s.t.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		for ticks := time.Tick(100 * time.Millisecond); s.t.Context().Err() == nil; <-ticks {
			s.rec.Send(message)
		}
	}()
}

// startSchedule runs a process of a schedule until stop is called or the test ends. The schedule is due once. The
// file NAME.pid has the ID of the process.
func (s *site) startSchedule(name, command string, flags ...string) (stop func()) {
	s.must(s.Put(s.ctx, "schedules/"+name, `{"due":"2000-01-01T00:00:00Z"}`))
	script := fmt.Sprintf("exec drm exec %s --node cron-host --cron '@every 240000h' --ttl 1h %s -- %s", name, strings.Join(flags, " "), command)
	cmd := s.newShell(s.ctx, "drm", "echo $$ >"+name+".pid; "+script)
	s.must(cmd.Start())
	var reaper sync.WaitGroup
	reaper.Go(func() { _ = cmd.Wait() }) // its exit code is that of the signal
	stop = sync.OnceFunc(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		reaper.Wait()
	})
	s.t.Cleanup(stop)
	return stop
}

// startScraped starts a node, and waits until Prometheus has scraped this start of it.
func (s *site) startScraped(id string, flags ...string) {
	began := time.Now()
	s.startNode(id, flags...)
	s.awaitQuery(fmt.Sprintf(`timestamp(drm_node_info{instance=%q}) > %f`, id, float64(began.UnixMilli())/1000), began)
}

// crash kills a node's worker, and waits until its supervisor has exited.
func (s *site) crash(id string) {
	s.findNode(id).Worker.Kill()
	s.expectNodeExit(s.findNode(id), exitKilled)
}

// startWithCertificates gives etcd a port with TLS, and starts nodes that use it with client certificates.
func (s *site) startWithCertificates(validityByNode map[string]time.Duration) {
	ca, etcd, secure := certtest.New(s.t, s.t.TempDir()), s.etcd.Members[1], "https://"+ports.Take(s.t, "127.0.0.1")
	ca.Leaf("etcd")
	etcd.Reconfigure("--listen-client-urls="+etcd.Endpoint+","+secure, "--cert-file="+ca.Cert("etcd"), "--key-file="+ca.Key("etcd"))
	for id, validity := range validityByNode {
		ca.LeafUntil(id, time.Now().Add(validity))
		s.launch(id, "--listen="+s.addresses[id], "--endpoints="+secure, "--cacert="+ca.Cert("ca"), "--cert="+ca.Cert(id), "--key="+ca.Key(id))
	}
}

// putWithCertificate puts a poll whose client certificate expires after validity.
func (s *site) putWithCertificate(id string, validity time.Duration) {
	ca, url := certtest.New(s.t, s.t.TempDir()), s.serve(func(http.ResponseWriter, *http.Request) {})
	ca.LeafUntil(id, time.Now().Add(validity))
	s.putSpec("http_poll/"+id, fmt.Sprintf(`{"url": %q, "tls": {"cert_file": %q, "key_file": %q}}`, url, ca.Cert(id), ca.Key(id)))
}
