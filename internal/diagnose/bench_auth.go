package diagnose

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/measure"
)

// The user with whom authentication is measured has a role on the prefix alone, as docs/etcd.md recommends.
const (
	benchUser, benchPassword = "drm", "bench"
	benchPrefix              = "/drm/"
	// AuthRounds is how often each side is measured, in turn: what else the machine does then meets both.
	AuthRounds = 2
)

// AuthCost is what "drm bench --auth" has found.
type AuthCost struct {
	Nodes     int      `json:"nodes"`
	Resources int      `json:"resources"`
	Without   authSide `json:"without"`
	With      authSide `json:"with"`
	// The figures with authentication, divided by those without.
	Claims    float64 `json:"claims_ratio"`
	Takeover  float64 `json:"takeover_ratio"`
	Processor float64 `json:"processor_ratio"`
}

// authSide is one side, all rounds together.
type authSide struct {
	ClaimsMS    float64 `json:"claims_ms"`
	TakeoverMS  float64 `json:"takeover_ms"`
	ProcessorMS float64 `json:"etcd_processor_ms"` // during the takeover
}

// CompareAuth measures nodes on an etcd without authentication and on one where their user has a role on the prefix.
func (b Bench) CompareAuth(ctx context.Context) (AuthCost, error) {
	ctx, cancel := context.WithTimeout(ctx, benchTimeout)
	defer cancel()
	c := AuthCost{Nodes: b.Nodes, Resources: b.Resources}
	for round := range AuthRounds {
		for _, with := range []bool{false, true} {
			side, name := &c.Without, "without"
			if with {
				side, name = &c.With, "with"
			}
			b.Progress(fmt.Sprintf("claims and a crash %s authentication, %d of %d", name, round+1, AuthRounds))
			if err := b.measureSide(ctx, with, side); err != nil {
				return c, fmt.Errorf("measure %s authentication: %w", name, err)
			}
		}
	}
	c.Claims, c.Takeover = c.With.ClaimsMS/c.Without.ClaimsMS, c.With.TakeoverMS/c.Without.TakeoverMS
	c.Processor = c.With.ProcessorMS / c.Without.ProcessorMS
	return c, nil
}

// measureSide adds one round of a side, on an etcd of its own.
func (b Bench) measureSide(ctx context.Context, auth bool, side *authSide) (err error) {
	etcd, err := startBenchEtcd(ctx)
	if err != nil {
		return err
	}
	defer etcd.close()
	cfg := lease.Config{Endpoints: []string{"http://" + etcd.address}, Prefix: benchPrefix}
	if auth {
		if err := etcd.enableAuth(ctx, cfg); err != nil {
			return err
		}
		cfg.User, cfg.Password = benchUser, benchPassword
	}
	client, err := measure.Client(cfg)
	if err != nil {
		return err
	}
	defer client.Close()
	scratch := &measure.Scratch{Client: client, Prefix: benchPrefix, TTL: scratchTTL, PerLease: cluster.MaxCommit}
	if err := scratch.Resources(ctx, b.Resources); err != nil {
		return err
	}
	nodes := measure.NewCluster(cfg, b.TTL)
	defer func() { err = errors.Join(err, nodes.Close(context.WithoutCancel(ctx))) }()
	// One holds nearly all, and the others take it over: by then all have logged in, which costs etcd a password hash
	// each.
	all := benchNodes(b.Nodes)
	for i := range all {
		all[i].Weight = 1
	}
	all[0].Weight = cluster.MaxWeight
	claims, err := nodes.Filled(ctx, b.Resources, all...)
	if err != nil {
		return err
	}
	before, err := etcd.cpuTime(ctx)
	if err != nil {
		return err
	}
	_, takeover, err := nodes.Crash(ctx, nodes.Fullest())
	if err != nil {
		return err
	}
	after, err := etcd.cpuTime(ctx)
	side.ClaimsMS += toMillis(claims)
	side.TakeoverMS += toMillis(takeover)
	side.ProcessorMS += toMillis(after - before)
	return err
}

// benchNodes are so many nodes.
func benchNodes(n int) (all []cluster.Node) {
	for i := range n {
		all = append(all, cluster.Node{ID: fmt.Sprintf("bench-%d", i+1)})
	}
	return all
}

// benchEtcd is an etcd in a process of its own, so that its processor time can be told from that of the nodes.
type benchEtcd struct {
	address string
	cmd     *exec.Cmd
	stdin   io.Closer
}

func startBenchEtcd(ctx context.Context) (*benchEtcd, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find this program: %w", err)
	}
	e := &benchEtcd{cmd: exec.CommandContext(ctx, program, "etcd")}
	e.cmd.Stderr = os.Stderr
	e.stdin, err = e.cmd.StdinPipe()
	if err != nil {
		return nil, fmt.Errorf("start etcd: %w", err)
	}
	out, err := e.cmd.StdoutPipe()
	if err != nil {
		return nil, fmt.Errorf("start etcd: %w", err)
	}
	if err := e.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start etcd: %w", err)
	}
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		e.close()
		return nil, fmt.Errorf("start etcd: %w", err)
	}
	e.address = strings.TrimSpace(line)
	return e, nil
}

// close ends it; it removes its data as it ends.
func (e *benchEtcd) close() {
	_ = e.stdin.Close()
	_ = e.cmd.Wait() // its exit status says nothing more
}

// enableAuth turns authentication on, with the user that nodes are to have.
func (e *benchEtcd) enableAuth(ctx context.Context, cfg lease.Config) error {
	client, err := measure.Client(cfg)
	if err != nil {
		return err
	}
	defer client.Close()
	return measure.Protect(ctx, client, benchUser, benchPassword, benchPrefix)
}

// cpuTime is what etcd has used so far, by its own metrics.
func (e *benchEtcd) cpuTime(ctx context.Context) (time.Duration, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+e.address+"/metrics", nil)
	if err != nil {
		return 0, fmt.Errorf("ask etcd for its processor time: %w", err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, fmt.Errorf("ask etcd for its processor time: %w", err)
	}
	defer response.Body.Close()
	lines := bufio.NewScanner(response.Body)
	for lines.Scan() {
		if text, ok := strings.CutPrefix(lines.Text(), "process_cpu_seconds_total "); ok {
			seconds, err := strconv.ParseFloat(text, 64)
			return time.Duration(seconds * float64(time.Second)), err
		}
	}
	return 0, errors.Join(errors.New("etcd's metrics don't tell its processor time; this needs Linux"), lines.Err())
}
