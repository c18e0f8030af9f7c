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
	"github.com/drm-cluster/drm/internal/benchmark"
	"github.com/drm-cluster/drm/lease"
)

// Authentication is measured with a user whose role covers only the prefix, as docs/security.md recommends.
const (
	benchUser, benchPassword = "drm", "bench"
	benchPrefix              = "/drm/"
	// AuthRounds is how often each configuration is measured. They alternate, so that background load affects both.
	AuthRounds = 2
)

// AuthCost is the result of "drm bench --auth".
type AuthCost struct {
	Nodes     int      `json:"nodes"`
	Resources int      `json:"resources"`
	Without   authSide `json:"without"`
	With      authSide `json:"with"`
	// Ratios of the figures with authentication to those without.
	Claims    float64 `json:"claims_ratio"`
	Takeover  float64 `json:"takeover_ratio"`
	Processor float64 `json:"processor_ratio"`
}

// authSide holds the totals over all rounds, either with or without authentication.
type authSide struct {
	ClaimsMS    float64 `json:"claims_ms"`
	TakeoverMS  float64 `json:"takeover_ms"`
	ProcessorMS float64 `json:"etcd_processor_ms"` // during the takeover
}

// CompareAuth measures claims and failover on temporary etcd servers, with and without authentication.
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

// measureSide runs one round on a new etcd, with authentication if auth is set, and adds the results to side.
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
	client, err := benchmark.Client(cfg)
	if err != nil {
		return err
	}
	defer client.Close()
	scratch := &benchmark.Scratch{Client: client, Prefix: benchPrefix, TTL: scratchTTL, PerLease: cluster.MaxCommit}
	if err := scratch.Resources(ctx, b.Resources); err != nil {
		return err
	}
	nodes := benchmark.NewCluster(cfg, b.TTL)
	defer func() { err = errors.Join(err, nodes.Close(context.WithoutCancel(ctx))) }()
	// Let one node hold nearly all resources, and the others take them over. By then all nodes have logged in, so the
	// takeover does not include etcd's password hashing.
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

// benchNodes returns n nodes named bench-1, bench-2 and so on.
func benchNodes(n int) (all []cluster.Node) {
	for i := range n {
		all = append(all, cluster.Node{ID: fmt.Sprintf("bench-%d", i+1)})
	}
	return all
}

// benchEtcd is an etcd in a separate process, so that its CPU time can be measured apart from that of the nodes.
type benchEtcd struct {
	address string
	cmd     *exec.Cmd
	stdin   io.Closer
}

// startBenchEtcd starts "drm etcd" and waits for it to print its address. The caller must call close.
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

// close stops the etcd process, which removes its data, and waits for it to exit.
func (e *benchEtcd) close() {
	_ = e.stdin.Close()
	_ = e.cmd.Wait() // the exit status is of no use here
}

// enableAuth creates the benchmark's user and role, and enables authentication.
func (e *benchEtcd) enableAuth(ctx context.Context, cfg lease.Config) error {
	client, err := benchmark.Client(cfg)
	if err != nil {
		return err
	}
	defer client.Close()
	return benchmark.Protect(ctx, client, benchUser, benchPassword, benchPrefix)
}

// cpuTime returns the CPU time that etcd has used so far, according to its metrics.
func (e *benchEtcd) cpuTime(ctx context.Context) (time.Duration, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+e.address+"/metrics", nil)
	if err != nil {
		return 0, fmt.Errorf("read etcd's CPU time: %w", err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, fmt.Errorf("read etcd's CPU time: %w", err)
	}
	defer response.Body.Close()
	lines := bufio.NewScanner(response.Body)
	for lines.Scan() {
		if text, ok := strings.CutPrefix(lines.Text(), "process_cpu_seconds_total "); ok {
			seconds, err := strconv.ParseFloat(text, 64)
			return time.Duration(seconds * float64(time.Second)), err
		}
	}
	return 0, errors.Join(errors.New("etcd's metrics don't include its CPU time; --auth requires Linux"), lines.Err())
}
