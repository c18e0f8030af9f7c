package drm

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/internal/node/server"
	"github.com/drm-cluster/drm/lease"
)

// Options configure a Node. The zero value works: it finds etcd through etcdctl's environment variables
// (ETCDCTL_ENDPOINTS and so on), or else at 127.0.0.1:2379.
type Options struct {
	// Endpoints are etcd's members, as host:port or URLs.
	Endpoints []string
	// Etcd sets TLS, credentials and dial options. Its Endpoints, if any, take precedence. The fields for clientv3's
	// balancer and logger are ignored.
	Etcd clientv3.Config
	// Prefix is the prefix of all the cluster's keys; default /drm/. Clusters with different prefixes are independent.
	Prefix string
	// WaitForEtcd lets the program start before etcd. Open then returns without a connection, and Handler and Probes
	// can be served. Until etcd first answers, Run, Lock, Put and all other methods that need etcd wait for it, or
	// until their context ends or the node is closed. If the configuration is at fault, as with a wrong password or
	// certificate, they return the error that Open would have returned.
	//
	// Set ID if drm run uses the same host name: without etcd, Open can't find out that the name is taken.
	WaitForEtcd bool

	// ID is this process's unique name in the cluster. An ID that is stable across restarts lets a new process take
	// over from the previous one immediately. Default: the host name, or host-2, host-3 and so on if a local process
	// uses it.
	ID     string
	Zone   string            // the availability zone
	Labels map[string]string // matched by a spec's "requires" and "prefers", such as {"disk": "ssd"}
	// Capacity limits the total "weight" of the resources that this process runs, 1 each by default; nil: no limit.
	Capacity *int64
	Weight   int64 // this process's relative share of the load; 1 to 1000, default 100
	// NoBalance keeps this process from handing resources off to rebalance the load. Set it in all processes to turn
	// rebalancing off. Failover, drains and placement by labels still work.
	NoBalance bool

	// TTL is the time to live of this process's etcd leases; default 8 s. Failover from a lost machine takes about two
	// thirds of it. It is raised if StopTimeout or etcd's election timeout is above 1 s.
	TTL time.Duration
	// StopTimeout is how long a handler, or the function of a lock, may take to return after its context ends. If it
	// takes longer and the lease has run out, as in an etcd outage, the process exits with code 70. Other processes
	// wait for this one's StopTimeout, whatever their own is. The default and minimum is 1 s. Open refuses a negative
	// value and one above an hour.
	//
	// Each extra second adds about two to the TTL, so that the process tolerates equally long etcd outages. It delays
	// failover from a lost machine by about one second for resources, and two for locks.
	StopTimeout time.Duration
	// TakeoverSlack is the margin between the deadline for this process's handlers and their start in another process;
	// default 0.3 s. It must cover the time for which a virtual machine's clock stops, as during a snapshot or a live
	// migration. More than 3.9 s needs a longer TTL, which the error of Open names. If it is negative, other processes
	// wait until the leases expire, about 4 s longer.
	TakeoverSlack time.Duration
	// DrainTimeout limits the hand-over of resources when the context of Run ends; default 19 s plus StopTimeout.
	// Handlers that remain after it still have StopTimeout to return, but can no longer Save. It also limits how long a
	// built-in feed delivers its buffer at any planned stop.
	DrainTimeout time.Duration
	// FinishTimeout is how long a run of Cron may continue after the context of Cron has ended, so that a deploy doesn't
	// interrupt it. Run waits as long for it. By default the run is cancelled immediately. Losing the lock, and Close,
	// cancel it regardless.
	FinishTimeout time.Duration

	// Log receives the node's log lines; default: slog.Default(). Its handler is called from a separate goroutine, so a
	// blocked log delays nothing: lines are dropped and counted instead.
	Log *slog.Logger
	// Registerer, if set, gets the node's metrics until Close, in addition to the /metrics route of Handler. Open
	// refuses a second open node on the same Registerer: give each node a label with prometheus.WrapRegistererWith.
	Registerer prometheus.Registerer
	// Address is the host:port at which other nodes reach the HTTP server that serves Handler. A program without the
	// built-in kinds may serve only its own protocol there. Leave it empty if nothing is served.
	Address string
	// Hosts are the host names that Handler accepts besides IP addresses, localhost and ID. It refuses others, to
	// prevent DNS rebinding.
	Hosts []string
	// Access configures authentication and permissions for HTTP. By default, clients that connect over loopback have
	// every permission except put, and all others get only health and metrics.
	Access  Access
	Version string // the program's version; default: from its build information
	// Environment is the banner of the web page that Handler serves: a name, optionally with a colour: production=red.
	Environment string
}

// Access is the access control of a node's HTTP API, as docs/security.md describes it for the flags of drm run. The
// files are read again when they change, and no spec may read them.
type Access struct {
	// File has lines of NAME PERMISSIONS TOKEN, with the permissions read, publish, operate, put and token
	// (--access-file). Without the file, no client has put or token.
	File string
	// CertFile and KeyFile are the node's certificate (--listen-cert, --listen-key). Serve then speaks TLS, and Handler
	// refuses requests without TLS, except for health.
	CertFile, KeyFile string
	// ClientCAFile has the CAs of client certificates and of the other nodes (--listen-client-ca).
	ClientCAFile string
	// NodeCAFile has further CAs of the other nodes (--node-cacert). A node also trusts the CAs in its CertFile, and its
	// issuer in a ca.crt beside that file.
	NodeCAFile string
	// Delegated says that the program's own server authenticates each request before it reaches Handler. All clients
	// then count as local. It has no effect beside File or ClientCAFile.
	Delegated bool
	// ReadOnly refuses all writes over HTTP (--read-only).
	ReadOnly bool
}

const (
	defaultEndpoint = "127.0.0.1:2379"
	// etcdRefreshInterval is how often etcd's member list and alarms are read.
	etcdRefreshInterval = 3 * time.Second
)

// etcdConfig returns the connection settings for etcd, from the options or else from etcdctl's environment variables.
func (o *Options) etcdConfig() (lease.Config, error) {
	cfg, err := lease.FromEnv(os.LookupEnv)
	e := o.Etcd
	if len(e.Endpoints) > 0 || e.TLS != nil || e.Username != "" || len(e.DialOptions) > 0 {
		// Settings in the program replace all variables except the endpoints, so that credentials never mix the two
		// sources.
		cfg, err = lease.Config{Endpoints: cfg.Endpoints}, nil
	}
	if e.Token != "" {
		return cfg, errors.New("configure etcd: a Token is not supported; give Username and Password")
	}
	switch {
	case len(e.Endpoints) > 0:
		cfg.Endpoints = e.Endpoints
	case len(o.Endpoints) > 0:
		cfg.Endpoints = o.Endpoints
	case len(cfg.Endpoints) == 0:
		cfg.Endpoints = []string{defaultEndpoint}
	}
	if e.TLS != nil {
		cfg.TLS = e.TLS
	}
	cfg.User, cfg.Password = cmp.Or(e.Username, cfg.User), cmp.Or(e.Password, cfg.Password)
	cfg.DialTimeout = cmp.Or(e.DialTimeout, cfg.DialTimeout)
	cfg.PingEvery, cfg.PingTimeout = cmp.Or(e.DialKeepAliveTime, cfg.PingEvery), cmp.Or(e.DialKeepAliveTimeout, cfg.PingTimeout)
	cfg.DialOptions = e.DialOptions
	cfg.Prefix, cfg.TendEvery = o.Prefix, etcdRefreshInterval
	return cfg, err
}

func init() {
	node.ConfigFromOptions = func(o any) (node.Config, error) { return new(o.(Options)).nodeConfig() }
}

// nodeConfig converts the options to the configuration of an internal node.
func (o *Options) nodeConfig() (node.Config, error) {
	etcd, err := o.etcdConfig()
	cas := &caRecorder{}
	etcd.TLS = cas.wrap(etcd.TLS)
	a := o.Access
	cfg := node.Config{
		Self: cluster.Node{
			ID: o.ID, Version: o.Version, Zone: o.Zone, Labels: o.Labels, Capacity: o.Capacity, Weight: o.Weight,
			NoBalance: o.NoBalance, Address: o.Address,
		},
		Etcd: etcd, TTL: o.TTL, TakeoverSlack: o.TakeoverSlack, DrainTimeout: o.DrainTimeout,
		FinishTimeout: o.FinishTimeout, StopTimeout: o.StopTimeout, FencedHint: "return sooner when the context ends, or raise Options.StopTimeout",
		OutageErrors: []error{ErrFenced, ErrUnknownOutcome},

		Log: o.Log, Registerer: o.Registerer, Hosts: o.Hosts, Environment: o.Environment,
		Access: server.AccessOptions{
			RightsFile: a.File, CertFile: a.CertFile, KeyFile: a.KeyFile, ClientCAFile: a.ClientCAFile, NodeCAFile: a.NodeCAFile,
			Delegated: a.Delegated, ReadOnly: a.ReadOnly,
		},
	}
	if o.WaitForEtcd {
		cfg.WaitForEtcd = node.WaitWhileUnreachable(etcd.Endpoints)
	}
	if isSupervised() {
		cfg.NewLeaseReporter = func(log *slog.Logger) func(cluster.LeaseReport) {
			return newLeaseReporter(etcd, cas.certificates(), log)
		}
	}
	return cfg, err
}

// caRecorder records the root CAs that have verified etcd's members. The supervisor process needs them to connect to
// etcd, and the certificates of an x509.CertPool can't be listed.
type caRecorder struct {
	mu    sync.Mutex
	roots []*x509.Certificate
}

// wrap returns a copy of t that records the root CA of each verified handshake, up to 16 of them.
func (r *caRecorder) wrap(t *tls.Config) *tls.Config {
	if t == nil {
		return nil
	}
	t = t.Clone()
	verify := t.VerifyConnection
	t.VerifyConnection = func(s tls.ConnectionState) error {
		r.mu.Lock()
		for _, chain := range s.VerifiedChains {
			r.roots = append(r.roots[:min(len(r.roots), 15)], chain[len(chain)-1])
		}
		r.mu.Unlock()
		if verify != nil {
			return verify(s)
		}
		return nil
	}
	return t
}

// certificates returns the recorded CAs.
func (r *caRecorder) certificates() []*x509.Certificate {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.roots
}
