//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/provider"
)

const (
	// maxPerProcess is the most connections of a node or a provider, which needs a limit of 20,000 open files.
	maxPerProcess = 15_000
	// accountsTimeout bounds each wait for accounts to connect.
	accountsTimeout = 30 * time.Minute
)

var (
	failureLine   = regexp.MustCompile(`msg=(invalid|failed|"connection lost"|"a background refresh)`)
	leaseLossLine = regexp.MustCompile(`msg="term ended"`)
)

// accountStage is a stage with running nodes, and with providers whose accounts are those of docs/accounts.md, as
// websockets with TLS and a cursor.
type accountStage struct {
	*stage
	accountSetup
	providers []*providerProcess
	accounts  int   // linked so far
	idleRSS   int64 // of all nodes without accounts
}

// accountSetup is what differs between the parts on accounts.
type accountSetup struct {
	traffic
	chain        provider.Chain
	logsMessages bool // the nodes deliver to their logs, instead of /dev/null
}

type providerProcess struct {
	*helper
	provider.Site
	client *http.Client
}

// startAccountStage starts the providers for s.n accounts, and the nodes. The caller must call closeProviders.
func startAccountStage(ctx context.Context, s *stage, nodes int, setup accountSetup) (_ *accountStage, err error) {
	a := &accountStage{stage: s, accountSetup: setup}
	defer func() {
		if err != nil {
			a.closeProviders()
		}
	}()
	for i := range (s.n + maxPerProcess - 1) / maxPerProcess {
		p := &providerProcess{CAFile: filepath.Join(s.Dir, fmt.Sprintf("provider%d.crt", i))}
		if p.helper, p.Address, err = startListener(roleProvider, p.CAFile, a.messagePeriod.String(), string(a.chain)); err != nil {
			return nil, err
		}
		a.providers = append(a.providers, p)
		if p.client, err = p.NewClient(); err != nil {
			return nil, err
		}
	}
	if !a.logsMessages {
		s.Prepare = func(_ string, cmd *exec.Cmd) { cmd.Stdout = nil }
	}
	for i := range nodes {
		if _, err := s.Start(ctx, nodeID(i), "--ttl="+workloadTTL, "--balance=off", "--secret-dir="+s.Dir); err != nil {
			return nil, err
		}
	}
	a.idleRSS = a.sumRSS()
	return a, nil
}

func (a *accountStage) closeProviders() {
	for _, p := range a.providers {
		p.close()
	}
}

// call requests a path of the provider, and decodes the response into answer unless that is nil.
func (p *providerProcess) call(ctx context.Context, path string, answer any) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, p.URL("http", path), nil)
	if err != nil {
		return err
	}
	response, err := p.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if answer == nil {
		return nil
	}
	return json.NewDecoder(response.Body).Decode(answer)
}

// providerCounts are sums over all providers; see provider.Counts.
type providerCounts struct{ open, handshakes, served, spent, resumed, messages int }

func (a *accountStage) readCounts(ctx context.Context) (sum providerCounts, err error) {
	for _, p := range a.providers {
		var c provider.Counts
		if err := p.call(ctx, "/counts", &c); err != nil {
			return sum, fmt.Errorf("read the provider's counts: %w", err)
		}
		sum = providerCounts{
			sum.open + c.Open, sum.handshakes + c.Attempts[provider.Handshakes], sum.served + c.Served[provider.Handshakes],
			sum.spent + c.Spent, sum.resumed + c.Resumed, sum.messages + c.Messages,
		}
	}
	return sum, nil
}

// timeConnections calls cause, and returns the time until the providers have served the given number of new connections
// and have open ones in all. It prints the progress of a long wait.
func (a *accountStage) timeConnections(ctx context.Context, added, open int, cause func() error) (time.Duration, error) {
	before, err := a.readCounts(ctx)
	began, printedAt := time.Now(), time.Now()
	if err == nil {
		err = cause()
	}
	for err == nil {
		var now providerCounts
		switch now, err = a.readCounts(ctx); {
		case err != nil:
		case now.served >= before.served+added && now.open == open:
			return time.Since(began), nil
		case time.Since(began) > accountsTimeout || now.spent > 0:
			return 0, fmt.Errorf("wait for %d accounts: %d are connected, and %d requests had a spent refresh token", open, now.open, now.spent)
		case time.Since(printedAt) > time.Minute:
			printedAt = time.Now()
			fmt.Fprintf(os.Stderr, "%d connected … ", now.open)
		default:
			err = sleep(ctx, max(20*time.Millisecond, time.Since(began)/200))
		}
	}
	return 0, err
}

// addAccounts links accounts until there are n, and returns the time until all are connected.
func (a *accountStage) addAccounts(ctx context.Context, n int) (time.Duration, error) {
	specs, err := a.newSpecs(n)
	if err != nil {
		return 0, err
	}
	return a.timeConnections(ctx, len(specs), n, func() error { return a.PutAll(ctx, specs) })
}

// newSpecs returns the specs, by path, that raise the number of accounts to n, and counts them as linked.
func (a *accountStage) newSpecs(n int) (map[string]string, error) {
	specs := map[string]string{}
	for ; a.accounts < n; a.accounts++ {
		id := fmt.Sprint("account-", a.accounts)
		spec := a.providers[a.accounts%len(a.providers)].NewWebsocket(id, 1)
		spec["ping"] = provider.Spec{"interval": a.pingInterval.String()}
		text, err := json.Marshal(spec)
		if err != nil {
			return nil, err
		}
		specs[cluster.ResourcePath(cluster.Key{Kind: "websocket", ID: id})] = string(text)
	}
	return specs, nil
}

// killNode kills the first node's worker, and returns how many accounts it held and the time until they are connected.
func (a *accountStage) killNode(ctx context.Context) (moved int, took time.Duration, err error) {
	victim := a.Nodes()[0]
	claims, err := a.Claims(ctx)
	if err != nil {
		return 0, 0, err
	}
	for key, c := range claims {
		if key.Kind == "websocket" && c.Node == victim.ID {
			moved++
		}
	}
	took, err = a.timeConnections(ctx, moved, a.accounts, func() error {
		victim.Worker.Kill()
		return nil
	})
	return moved, took, err
}

// playOutage takes the providers down for providerOutage. It returns their counts at the end of that, and the time from
// then until all accounts are connected.
func (a *accountStage) playOutage(ctx context.Context) (before providerCounts, recovery time.Duration, err error) {
	callAll := func(path string) (err error) {
		for _, p := range a.providers {
			err = errors.Join(err, p.call(ctx, path, nil))
		}
		return err
	}
	if err := errors.Join(callAll("/down"), sleep(ctx, providerOutage)); err != nil {
		return before, 0, err
	}
	if before, err = a.readCounts(ctx); err != nil {
		return before, 0, err
	}
	recovery, err = a.timeConnections(ctx, a.accounts, a.accounts, func() error { return callAll("/up") })
	return before, recovery, err
}

// measureMemoryEach waits for idleDelay, and returns the bytes that the nodes use for each account.
func (a *accountStage) measureMemoryEach(ctx context.Context) (float64, error) {
	err := sleep(ctx, idleDelay)
	return float64(a.sumRSS()-a.idleRSS) / float64(a.accounts), err
}

func (a *accountStage) sumRSS() (sum int64) {
	for _, n := range a.Nodes() {
		sum += n.Worker.RSS()
	}
	return sum
}

func (a *accountStage) sumWorkerCPUTime() (sum time.Duration) {
	for _, n := range a.Nodes() {
		sum += fleet.CPUTime(n.Worker.PID)
	}
	return sum
}

// countLogLines returns how many lines in the nodes' logs match.
func (a *accountStage) countLogLines(pattern *regexp.Regexp) (count int) {
	for _, n := range a.Nodes() {
		count += len(pattern.FindAllStringIndex(n.Log(), -1))
	}
	return count
}

// countFaults returns rows for what must not have happened so far, while the providers were healthy.
func (a *accountStage) countFaults(ctx context.Context) ([]row, error) {
	counts, err := a.readCounts(ctx)
	if err != nil {
		return nil, err
	}
	notices, err := a.Client.Get(ctx, a.Prefix+"topics/"+provider.NoticeTopic+"/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		return nil, fmt.Errorf("count the notices: %w", err)
	}
	return []row{
		valueRow("  false failures in the logs", a.accounts, float64(a.countLogLines(failureLine)), "").exactly(0),
		valueRow("  false notices", a.accounts, float64(notices.Count), "").exactly(0),
		valueRow("  refresh tokens lost", a.accounts, float64(counts.spent), "").exactly(0),
		valueRow("  leases lost", a.accounts, float64(a.countLogLines(leaseLossLine)), "").exactly(0),
	}, nil
}
