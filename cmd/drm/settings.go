package main

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/spf13/pflag"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/dev"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/internal/node/page"
	"github.com/drm-cluster/drm/internal/node/server"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/metrics"
)

const (
	defaultListen = dev.DefaultListen
	// defaultBacklog is an eighth of the event log's default budget, so that one topic's backlog leaves room for the others.
	defaultBacklog = 50_000

	reportFDFlag = "guard"
	lifelineFlag = "lifeline"
	devFlag      = "dev"
	logLevelFlag = "log-level"

	waitForEtcdUsage = "how long to wait at startup for an unreachable etcd before exiting with code 69; forever also waits out alarms and denied access"

	drainTimeoutFlag = "drain-timeout"
	// dockerDrainTimeout leaves time for a graceful stop of the resources that were not handed off: "docker stop" kills
	// after 10 s.
	dockerDrainTimeout = 7 * time.Second
)

// settings holds the flags of drm run and drm work. Supervisor and worker parse the same flags.
type settings struct {
	etcdSettings
	httpSettings
	command              *commandSettings // nil in drm run
	etcdWait             waitLimit
	node, zone           string
	labels               pairsFlag
	capacity             *int64
	weight               int64
	balance              string
	listen, debugListen  string
	hosts                listFlag
	ttl, drainTimeout    time.Duration
	takeover             string
	takeoverSlack        time.Duration
	maxBacklog           int
	egressPrivate        bool
	sinkDir              string
	secretDir, secretEnv listFlag
	resourceMetrics      listFlag
	egressLoopback       bool
	logFormat, logLevel  string
	environment          string
	dev                  bool // the node belongs to drm dev
	lifelineFD, reportFD int
}

// Values of --takeover, which sets when other nodes take over from a lost machine.
const (
	takeoverEarly  = "early"
	takeoverExpiry = "expiry"
)

// effectiveSlack converts --takeover and --takeover-slack to a value for drm.Options.TakeoverSlack.
func (s *settings) effectiveSlack() time.Duration {
	if s.takeover == takeoverExpiry {
		return -1
	}
	return s.takeoverSlack
}

// defineFlags adds the flags of a node.
func (s *settings) defineFlags(f *pflag.FlagSet) {
	s.etcdSettings.defineFlags(f)
	s.logFormat, s.logLevel = "text", "info"
	f.Var(&s.etcdWait, "wait-for-etcd", waitForEtcdUsage)
	f.StringVar(&s.node, "node", "", "unique node ID; keep it stable across restarts (default: the host name)")
	f.StringVar(&s.zone, "zone", "", "availability zone of this node; among equally loaded nodes, placement prefers the least loaded zone")
	f.Var(&s.labels, labelFlag, "node labels that resources can require or prefer; comma-separated or repeated")
	f.Var(optionalIntFlag{&s.capacity}, "capacity", "maximum total weight of the resources on this node (default: no limit)")
	f.Int64Var(&s.weight, "weight", cluster.StandardWeight, "this node's share of the load relative to other nodes, from 1 to 1000")
	s.balance = "on"
	f.Var(oneOf(&s.balance, "on", "off"), "balance", "whether this node hands off resources to rebalance the load; off does not affect failover, drains or placement by labels")
	f.StringVar(&s.listen, "listen", defaultListen, "listen address for the HTTP API, web page, health checks and metrics")
	f.StringVar(&s.environment, "environment", "", "environment name in the web page's header, optionally with a colour: production=red; with red, you must type a node's name to confirm a drain")
	s.httpSettings.defineFlags(f)
	f.Var(&s.hosts, "allow-host", "additional host names that --listen accepts in the HTTP Host header, comma-separated")
	f.StringVar(&s.debugListen, "debug-listen", "", "loopback listen address for pprof (default: none)")
	f.DurationVar(&s.ttl, "ttl", node.DefaultTTL, "lease TTL, which bounds failover from a lost machine (see --takeover); raised to outlast an etcd election if the election timeout is above 1s")
	s.takeover = takeoverEarly
	f.Var(oneOf(&s.takeover, takeoverEarly, takeoverExpiry), "takeover", "when failover starts if this node's machine is lost: early, after two thirds of --ttl, when the node must have stopped; or expiry, when its leases expire")
	f.DurationVar(&s.takeoverSlack, "takeover-slack", 300*time.Millisecond, "safety margin of early takeover between the stop here and the start elsewhere; must exceed the time that a paused VM's clock loses")
	f.DurationVar(&s.drainTimeout, drainTimeoutFlag, 20*time.Second, "timeout for handing off all resources at shutdown, and for delivering a feed's buffer at any planned stop; in Docker the default is 7s, because docker stop kills after 10s")
	f.IntVar(&s.maxBacklog, "max-backlog", defaultBacklog, "backlog of a topic's fastest webhook, in events, at which publishing over HTTP returns 429; 0 for no limit but the budget of trim/topics")
	f.StringVar(&s.sinkDir, "sink-dir", "", "directory under which file sinks may write; if empty, file sinks are disabled")
	f.Var(&s.resourceMetrics, "resource-metrics", "resources to export per-resource metrics for, such as websocket/trades,redis/prod-*; at most 1,000 per node (default: none)")
	f.Var(&s.secretDir, "secret-dir", "comma-separated directories from which specs may read secrets, certificates and keys (default: none)")
	f.Var(&s.secretEnv, "secret-env", "comma-separated variables that specs may read, by name or by a pattern such as FEED_* (default: none)")
	f.BoolVar(&s.egressPrivate, "egress-allow-private", false, "allow resources to connect to private networks")
	f.BoolVar(&s.egressLoopback, "egress-allow-loopback", false, "allow resources to connect to loopback addresses")

	f.Var(oneOf(&s.logFormat, "text", "json"), "log-format", "log format: text or json")
	f.Var(oneOf(&s.logLevel, "debug", "info", "warn", "error"), logLevelFlag, "minimum log level: debug, info, warn or error")
	f.StringVar(&s.envFile, envFileFlag, "", "file with DRM_ and ETCDCTL_ variables; SIGHUP reloads the log level and etcd settings from it")

	f.IntVar(&s.lifelineFD, lifelineFlag, 0, "file descriptor of the pipe from the process that started this one")
	f.IntVar(&s.reportFD, reportFDFlag, 0, "file descriptor of the pipe to the supervisor")
	f.BoolVar(&s.dev, devFlag, false, "run as a node of drm dev, whose web page can kill workers")
	for _, name := range []string{lifelineFlag, reportFDFlag, devFlag} {
		_ = f.MarkHidden(name)
		_ = f.SetAnnotation(name, internalFlag, []string{"true"})
	}
}

// resolveNodeID validates the value of --node, whose default is the host name followed by suffix.
func resolveNodeID(id, suffix string) (string, error) {
	if id == "" {
		host, err := os.Hostname()
		if err != nil {
			return "", fmt.Errorf("read the host name: %w; give --node", err)
		}
		id = host + suffix
	}
	if err := cluster.CheckID(id); err != nil {
		return "", fmt.Errorf("--node: %w", err)
	}
	return id, nil
}

func checkTTL(ttl time.Duration) error {
	if ttl < 0 || ttl > time.Hour {
		return fmt.Errorf("--ttl is %v; it must be positive and at most 1h", ttl)
	}
	return nil
}

// servesHTTP reports whether the node serves the API. Only drm work may run without it.
func (s *settings) servesHTTP() bool { return s.listen != "" || s.command == nil }

// complete fills in the defaults that depend on the machine, and validates the flags.
func (s *settings) complete() (err error) {
	s.node, err = resolveNodeID(s.node, "")
	if err != nil {
		return err
	}
	if s.takeoverSlack <= 0 || s.takeoverSlack > time.Hour {
		return fmt.Errorf("--takeover-slack is %v; it must be more than 0 and at most 1h", s.takeoverSlack)
	}
	if err := checkTTL(s.ttl); err != nil {
		return err
	}
	if need := cluster.TTLForSlack(s.effectiveSlack()); need > cmp.Or(s.ttl, node.DefaultTTL) {
		return fmt.Errorf("--takeover-slack %v needs --ttl %v or more: with a shorter TTL, a lost machine's leases expire before the slack has passed",
			s.takeoverSlack, need)
	}
	if !s.flags.Changed(drainTimeoutFlag) && inDocker() {
		s.drainTimeout = dockerDrainTimeout
	}
	if s.drainTimeout < 0 {
		return fmt.Errorf("--drain-timeout is %v; it must not be negative", s.drainTimeout)
	}
	if s.weight < 1 || s.weight > cluster.MaxWeight {
		return fmt.Errorf("--weight is %d; it must be from 1 to %d", s.weight, cluster.MaxWeight)
	}
	if s.maxBacklog < 0 {
		return fmt.Errorf("--max-backlog is %d; it must not be negative", s.maxBacklog)
	}
	if err := metrics.CheckResourcePatterns(s.resourceMetrics); err != nil {
		return fmt.Errorf("--resource-metrics: %w", err)
	}
	if err := specs.CheckVariablePatterns(s.secretEnv); err != nil {
		return fmt.Errorf("--secret-env: %w", err)
	}
	if _, err := page.ParseEnvironment(s.environment); err != nil {
		return fmt.Errorf("--%w", err)
	}
	if _, _, err := net.SplitHostPort(s.listen); err != nil && s.servesHTTP() {
		return fmt.Errorf("--listen: %w; write host:port, such as %s", err, defaultListen)
	}
	return nil
}

// workerArgs returns the flags of this command line, to be passed to the worker. It omits values from the environment
// and the env file, which the worker reads itself: a password must not appear in arguments, which all local users can
// read.
func (s *settings) workerArgs() []string {
	var args []string
	s.flags.Visit(func(f *pflag.Flag) {
		if isBindable(f) {
			args = append(args, "--"+f.Name+"="+f.Value.String())
		}
	})
	return args
}

// reloadableFlags are the flags that SIGHUP rereads from the env file. loginSource always reads the user and the
// password from there.
var reloadableFlags = []string{"endpoints", "cacert", "cert", "key", logLevelFlag}

// reload rereads reloadableFlags from the env file, except those set on the command line or in the environment. After
// an error all flags have their previous values.
func (s *settings) reload() (err error) {
	if s.envFile == "" {
		return nil
	}
	file, _, err := parseEnvFile(s.envFile)
	if err != nil {
		return fmt.Errorf("read --env-file: %w", err)
	}
	fixed := map[string]bool{}
	s.flags.Visit(func(f *pflag.Flag) { fixed[f.Name] = true })
	for _, name := range reloadableFlags {
		f := s.flags.Lookup(name)
		if fixed[name] || s.env[envName(name)] != "" {
			continue
		}
		before, changed := f.Value.String(), f.Changed
		defer func() {
			if err != nil {
				_ = f.Value.Set(before) // the value has been parsed successfully before
				f.Changed = changed
			}
		}()
		value := file[envName(name)]
		if err := f.Value.Set(cmp.Or(value, f.DefValue)); err != nil {
			return fmt.Errorf("read %s in %s: %w", envName(name), s.envFile, err)
		}
		f.Changed = value != ""
	}
	return nil
}

// inDocker reports whether this is a Docker or podman container, by checking for the marker file that each creates.
func inDocker() bool {
	for _, marker := range []string{"/.dockerenv", "/run/.containerenv"} {
		if _, err := os.Stat(marker); err == nil {
			return true
		}
	}
	return false
}

// perNodeFlags are the flags that sharedFlags omits, because they may differ between nodes or contain secrets.
var perNodeFlags = map[string]bool{
	"node": true, "zone": true, labelFlag: true, "capacity": true, "weight": true, "listen": true, "advertise": true, "metrics-listen": true,
	"debug-listen": true, "allow-host": true, "endpoints": true, "user": true, "password": true, "cacert": true, "cert": true, "key": true, "log-level": true, "log-format": true,
	envFileFlag: true, "listen-cert": true, "listen-key": true, "node-cacert": true, "access-file": true, "prefix": true, "grace": true,
}

// sharedFlags returns the values of the flags that should be equal on all nodes. drm doctor compares them.
func (s *settings) sharedFlags() map[string]string {
	values := map[string]string{}
	s.flags.VisitAll(func(f *pflag.Flag) {
		if isBindable(f) && !f.Hidden && !perNodeFlags[f.Name] {
			values[f.Name] = f.Value.String()
		}
	})
	return values
}

// httpSettings holds the flags for the addresses, TLS and access control of a node's HTTP servers.
type httpSettings struct {
	server.AccessOptions
	probeListen string
	advertise   string
}

func (s *httpSettings) defineFlags(f *pflag.FlagSet) {
	f.StringVar(&s.RightsFile, "access-file", "", "HTTP access control file, with lines of NAME PERMISSIONS TOKEN; the permissions are read, publish, operate, put and token (default: loopback clients have all but put and token, and others only health and metrics)")
	f.StringVar(&s.CertFile, "listen-cert", "", "server certificate file for --listen; enables TLS")
	f.StringVar(&s.KeyFile, "listen-key", "", "private key file for --listen-cert")
	f.StringVar(&s.ClientCAFile, "listen-client-ca", "", "CA file for verifying client certificates and other nodes (mutual TLS)")
	f.StringVar(&s.NodeCAFile, "node-cacert", "", "CA file for verifying other nodes, in addition to the system's CAs and the issuer of --listen-cert, in that file or in ca.crt beside it")
	f.StringVar(&s.probeListen, "metrics-listen", "", "additional address that serves only health checks and metrics, without authentication (default: none)")
	f.StringVar(&s.advertise, "advertise", "", "host or host:port at which other nodes and clients reach --listen (default: the --listen address, with the host name for a wildcard)")
	f.BoolVar(&s.ReadOnly, "read-only", false, "reject all writes over HTTP: specs, events, messages, retries and replays")
}
