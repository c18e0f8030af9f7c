//go:build linux

// Command bench measures drm, and prints each figure beside its goal, if it has one, and beside baselines that use the
// same etcd in the same run.
//
//	go run ./test/bench                  print the figures of the default parts as a table (takes minutes)
//	go run ./test/bench -list            list the parts
//	go run ./test/bench -only claims,kill -resources 1000
//	go run ./test/bench -only many,polls-same
//	go run ./test/bench -only outage -ttl 140s
//	go run ./test/bench -beside fab449e  compare with an earlier commit
//	go run ./test/bench -json            print JSON
//	go run ./test/bench -plot DIR        also write SVG charts: takeover, balance, stall
//
// Some parts start "drm run" processes, whose websockets connect to a server in a separate process that records every
// connection (package recorder). Other parts measure claims, plans and etcd with nodes in this process, whose runners
// only wait (package benchmark). Each part gets a new etcd process, with fsync enabled.
//
// The parts from fast to rest compare drm's CPU time with that of Benthos, River and a Node.js script, which are in the
// module ./peers. Feeds and polls need node and npm, many-redis also redis-server, and those with River need
// PostgreSQL's server. Run them on an idle machine: load makes messages arrive in bursts, which hides the cost of
// waking up. Ratios between 0.8 and 1.25 are a tie.
//
// The parts on drm exec and drm work need flock and python3. They use the etcdctl on PATH, or else build one.
//
// All processes share one machine's cores, so a shortage of cores shows as time. Only ratios within one run are
// meaningful.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"
)

func main() {
	if runRole(os.Args[1:]) {
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		stop()
		os.Exit(1)
	}
}

// options holds the command-line flags.
type options struct {
	json, list bool
	only       []string
	resources  []int
	ttl        time.Duration
	plot       string
	beside     string
}

func parseFlags() (options, error) {
	var o options
	var only, resources string
	flag.BoolVar(&o.list, "list", false, "list the parts and exit")
	flag.BoolVar(&o.json, "json", false, "print JSON instead of a table")
	flag.StringVar(&only, "only", "", "comma-separated parts to measure (default: all but the longest; see -list)")
	flag.StringVar(&resources, "resources", "", "comma-separated numbers of resources (default: each part's own)")
	flag.DurationVar(&o.ttl, "ttl", 8*time.Second, "--ttl of the nodes, except for accounts, subscribers and beside peers, where it is "+workloadTTL)
	flag.StringVar(&o.plot, "plot", "", "directory for SVG charts")
	flag.StringVar(&o.beside, "beside", "", "a commit whose \"drm run\" is measured too, in the parts that start processes")
	flag.Parse()
	o.only = splitList(only)
	if len(o.only) == 0 {
		for _, p := range parts {
			if !p.optional {
				o.only = append(o.only, p.name)
			}
		}
	}
	for _, name := range o.only {
		if !slices.Contains(partNames(), name) {
			return o, fmt.Errorf("-only: there is no part %q; there are %s", name, strings.Join(partNames(), ", "))
		}
	}
	for _, text := range splitList(resources) {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 {
			return o, fmt.Errorf("-resources: %q is not a positive number", text)
		}
		o.resources = append(o.resources, n)
	}
	if resources != "" && len(o.resources) == 0 {
		return o, errors.New("-resources: give at least one number")
	}
	return o, nil
}

func splitList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
}

// run measures the selected parts and prints their rows.
func run(ctx context.Context) (err error) {
	o, err := parseFlags()
	if err != nil {
		return err
	}
	if o.list {
		return printParts(os.Stdout)
	}
	b, err := newBench(o)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.close()) }()
	if b.peerDir, err = installPeers(ctx, o.only); err != nil {
		return err
	}
	var rows []row
	for _, p := range parts {
		if !slices.Contains(o.only, p.name) {
			continue
		}
		sizes := p.sizes
		if len(o.resources) > 0 {
			sizes = o.resources
		}
		for _, n := range sizes {
			fmt.Fprintf(os.Stderr, "%s, %d resources … ", p.name, n)
			began := time.Now()
			measured, err := b.measureRounds(ctx, p, n)
			if err != nil {
				return fmt.Errorf("measure %s with %d resources: %w", p.name, n, err)
			}
			fmt.Fprintf(os.Stderr, "%.0f s\n", time.Since(began).Seconds())
			for _, r := range measured {
				r.Part = p.name
				rows = append(rows, r)
			}
		}
	}
	if o.json {
		return json.NewEncoder(os.Stdout).Encode(rows)
	}
	return printTable(os.Stdout, rows)
}

// part is one benchmark, as selected by -only. Exactly one of fleet, inProcess, webhooks, workload and scenarios
// is set.
type part struct {
	name, description string
	sizes             []int  // numbers of resources
	rounds            int    // repetitions of a noisy part; each row is the median
	command           string // the subcommand of drm that it needs, if earlier builds may lack it
	optional          bool   // runs only if -only names it

	fleet     func(context.Context, *stage) ([]row, error)          // uses "drm run" processes and websockets
	inProcess func(context.Context, *inProcessStage) ([]row, error) // uses in-process nodes with idle runners
	webhooks  func(context.Context, *webhookStage) ([]row, error)   // uses "drm run" processes and webhooks
	// compares one "drm run" with its peers
	workload *workload
	// like fleet, but run concurrently, each on its own stage and etcd
	scenarios []func(context.Context, *stage) ([]row, error)
	// number of etcd members, if the part needs more than one
	members int
}

var parts = []part{
	{
		name: "claims", description: "claims a second, beside raw puts, a mutex for each resource, and nodes that race", sizes: []int{10_000},
		inProcess: measureClaims,
	},
	{
		name: "takeover", description: "all that a dead node held is claimed and started, beside mutexes and a race", sizes: []int{10_000, 100_000},
		inProcess: measureTakeover,
	},
	{name: "kill", description: "kill -9 of a worker: its websockets open elsewhere", sizes: []int{1_000, 10_000}, rounds: 7, fleet: measureKill},
	{
		name: "accounts", description: "linked accounts over TLS: cold start and failover, beside a plain client, and memory", sizes: []int{10_000},
		fleet: measureAccounts,
	},
	{
		name: "accounts-cost", description: "CPU time of an account's start, idle minute and failover, with an RSA and an ECDSA chain", sizes: []int{2_400},
		scenarios: accountCostScenarios,
	},
	{
		name: "accounts-starved", description: "linked accounts on a node with 0.012 cores for five minutes; not run by default", sizes: []int{2_300},
		fleet: measureStarvedNode, optional: true,
	},
	{
		name: "accounts-growth", description: "CPU time and memory per linked account, beside a tenth as many; not run by default", sizes: []int{50_000},
		fleet: measureAccountGrowth, optional: true,
	},
	{
		name: "accounts-outage", description: "linked accounts start, lose a node, and their provider for a minute; not run by default",
		sizes: []int{100_000}, fleet: measureAccountOutage, optional: true,
	},
	{name: "heavy", description: "the same, of a worker that held nearly all", sizes: []int{10_000}, fleet: measureHeavyKill},
	{name: "lost", description: "kill -9 of worker and supervisor, as when a machine is lost, beside mutexes and elections", sizes: []int{1_000}, fleet: measureMachineLoss},
	{
		name: "lost-leader", description: "the same, if that machine also ran the leader of three etcd members", sizes: []int{1_000},
		rounds: 3, fleet: measureLeaderMachineLoss, members: 3,
	},
	{name: "budget", description: "kill -9 of the worker that held nearly all of a connect_limit group", sizes: []int{1_000}, fleet: measureConnectLimit},
	{name: "leave", description: "SIGTERM: time without a connection", sizes: []int{1_000}, rounds: 7, fleet: measureShutdown},
	{name: "pause", description: "SIGSTOP of a worker", sizes: []int{1_000}, fleet: measureFrozenWorker},
	{name: "join", description: "a fourth node gets its share of the websockets", sizes: []int{1_000}, fleet: measureJoin},
	{name: "rolling", description: "each node is restarted in turn", sizes: []int{1_000}, fleet: measureRollingRestart},
	{name: "moves", description: "a node joins and leaves: extra moves, imbalance, hand-off gaps", sizes: []int{10_000}, inProcess: measureMoves},
	{name: "leader", description: "etcd's leader is killed, of three members: resources stopped", sizes: []int{10_000}, inProcess: measureLeaderLoss, members: 3},
	{name: "steady", description: "keepalives and writes while idle", sizes: []int{10_000}, inProcess: measureSteadyState},
	{name: "redis", description: "resources that subscribe to channels of one redis server: connections", sizes: []int{5_000}, fleet: measureRedis},
	{name: "fast", description: "CPU time per message of a websocket at full speed, beside Benthos and Node.js", sizes: []int{1}, workload: &fastFeed},
	{name: "fast-shaped", description: "the same with filter and transform", sizes: []int{1}, workload: &fastShapedFeed},
	{name: "many", description: "CPU time per message of websockets with 10 a second each, beside Benthos and Node.js", sizes: []int{1_000}, workload: &slowFeeds},
	{name: "many-shaped", description: "the same with filter and transform", sizes: []int{1_000}, workload: &slowShapedFeeds},
	{name: "many-redis", description: "like many, but to a Redis stream, beside Node.js", sizes: []int{1_000}, workload: &slowFeedsToRedis},
	{name: "polls-same", description: "CPU time per poll of URLs that never change, every 2 s, beside Benthos and Node.js", sizes: []int{1_000}, workload: &unchangedPolls},
	{name: "polls-new", description: "the same with URLs that always change", sizes: []int{1_000}, workload: &changedPolls},
	{name: "polls-tls", description: "like polls-same, with an HTTPS host for each, beside Benthos", sizes: []int{90}, workload: &securePolls},
	{name: "hook-burst", description: "CPU time per signed webhook, published in batches of 100, beside River", sizes: []int{1}, workload: &webhookBurst},
	{name: "burst-uuid", description: "the same with random ids, beside ascending ones", sizes: []int{1}, workload: &randomBurst},
	{name: "hook-1000", description: "CPU time per signed webhook, 200 single events a second, beside River", sizes: []int{1_000}, workload: &singleEvents},
	{name: "subs", description: "the same with 40 events of 5 kB a second, for slow HTTPS hosts", sizes: []int{150}, workload: &subscriberEvents},
	{name: "idle", description: "share of a core that a node and its etcd use after bursts, beside River and PostgreSQL", sizes: []int{1}, workload: &idleNode},
	{name: "rest", description: "the same without any event", sizes: []int{1}, workload: &restingNode},
	{name: "memory", description: "memory for each idle websocket, all on one node", sizes: []int{15_000}, fleet: measureMemory},
	{name: "secure", description: "the same over TLS", sizes: []int{15_000}, fleet: measureTLSMemory},
	{name: "streams", description: "memory for each idle stream of server-sent events, all on one node", sizes: []int{5_000}, fleet: measureStreamMemory},
	{name: "elsewhere", description: "memory for each resource that others hold", sizes: []int{100_000}, inProcess: measureViewMemory},
	{
		name: "deliveries", description: "webhook deliveries a second; lag at half of that, whose goal needs -beside fab449e", sizes: []int{1_000},
		webhooks: measureDeliveries,
	},
	{name: "hooks", description: "writes and memory of webhooks for which nothing is published", sizes: []int{10_000}, webhooks: measureIdleWebhooks},
	{name: "ports", description: "ports that 2,000 deliveries a second on fresh connections hold after two minutes", sizes: []int{100}, webhooks: measurePortUse},
	{name: "resume", description: "kill -9 of the holder of webhooks with 10,000 undelivered events", sizes: []int{1, 1_000}, webhooks: measureResume},
	{
		name: "subscribers-lag", description: "p99 lag of healthy HTTPS subscribers, with and without 10 % broken ones; not run by default",
		sizes: []int{2_000}, fleet: withSubscribers(nodes, measureSubscriberLag), optional: true,
	},
	{
		name: "subscribers-growth", description: "CPU time per delivery, beside a tenth as many subscribers; not run by default",
		sizes: []int{20_000}, fleet: withSubscribers(nodes, measureSubscriberGrowth), optional: true,
	},
	{
		name: "subscribers-shared", description: "etcd writes and CPU time per event of a shared topic, beside own topics; not run by default",
		sizes: []int{2_000}, fleet: withSubscribers(nodes, measureSharedTopic), optional: true,
	},
	{
		name: "subscribers-kill", description: "events in doubt that never left, after kill -9 during a fan-out; not run by default",
		sizes: []int{1_000}, rounds: 3, fleet: withSubscribers(2, measureFanOutKill), optional: true,
	},
	{name: "polls-large", description: "peak memory of polls whose responses have the size max_body", sizes: []int{1, 12}, fleet: measureLargePolls},
	{name: "polls-diff", description: "CPU time of emit diff for an unchanged list, beside emit items", sizes: []int{10_000}, rounds: 3, fleet: measureDiff},
	{name: "polls", description: "resources with one interval are polled evenly over it, also after a worker was killed", sizes: []int{10_000}, fleet: measurePolls},
	{name: "stall", description: "a put while leases are revoked: all claims on one lease, beside a thousand on each", sizes: []int{100_000}, inProcess: measureStall},
	{name: "overlap", description: "how long two copies of a command overlap after a fault: drm exec, etcdctl lock, flock", sizes: []int{1}, fleet: measureOverlaps, command: "exec"},
	{name: "exec", description: "drm exec NAME -- true, beside etcdctl lock", sizes: []int{1}, fleet: measureExec, command: "exec"},
	{
		name: "work", description: "kill -9 of drm work's worker: its Python processes run elsewhere, beside plainly starting them", sizes: []int{500},
		fleet: measurePythonWork, command: "work",
	},
	{name: "work-sh", description: "the same with sh, which costs little to start", sizes: []int{500}, rounds: 3, fleet: measureShellWork, command: "work"},
	{
		name: "outage", description: "a minute without etcd, and the failovers that its TTL costs; not run by default, use -ttl 140s", sizes: []int{100},
		scenarios: outageScenarios, members: 3, command: "exec", optional: true,
	},
}

func partNames() []string {
	var all []string
	for _, p := range parts {
		all = append(all, p.name)
	}
	return all
}

// printParts prints the name, description and sizes of each part.
func printParts(out io.Writer) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, p := range parts {
		fmt.Fprintf(w, "%s\t%s\t%v\n", p.name, p.description, p.sizes)
	}
	return w.Flush()
}
