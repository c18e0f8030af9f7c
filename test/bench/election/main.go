// Command election measures the failover of client-go's leader election, with one election per resource, when the
// machine that leads all of them is lost. test/bench runs it. It is a separate module so that drm doesn't depend on
// Kubernetes.
//
// It stores the election records directly in etcd, so the cost of an API server is not included.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-logr/logr"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/klog/v2"
)

var (
	endpoint  = flag.String("endpoint", "", "etcd endpoint")
	prefix    = flag.String("prefix", "/election/", "key prefix")
	resources = flag.Int("resources", 333, "number of elections")
	ttl       = flag.Duration("ttl", 8*time.Second, "the lease duration; the other timeouts keep their default ratios to it")
)

func main() {
	flag.Parse()
	klog.SetLogger(logr.Discard())
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{*endpoint}, Logger: zap.NewNop()})
	if err != nil {
		fmt.Fprintln(os.Stderr, "election:", err)
		os.Exit(1)
	}
	e := &elections{client: client}
	first, lose := context.WithCancel(context.Background())
	e.campaign(first, "n1").Wait()
	others := e.campaign(context.Background(), "n2", "n3")
	e.writes.Store(0)
	time.Sleep(*ttl)
	writes, lost := e.writes.Load(), time.Now()
	lose() // releases no locks
	others.Wait()
	// Print the failover time in seconds, and the writes per second while idle.
	fmt.Println(time.Since(lost).Seconds(), float64(writes)/ttl.Seconds())
}

// elections runs one election per resource, and counts the writes.
type elections struct {
	client *clientv3.Client
	writes atomic.Int64
}

// campaign enters the nodes in every election until ctx ends. The returned WaitGroup is done when one of them has won
// each election.
func (e *elections) campaign(ctx context.Context, nodes ...string) *sync.WaitGroup {
	var open sync.WaitGroup
	for i := range *resources {
		open.Add(1)
		won := sync.OnceFunc(open.Done)
		for _, node := range nodes {
			go leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
				Lock:          &lock{elections: e, key: fmt.Sprint(*prefix, i), node: node},
				LeaseDuration: *ttl, RenewDeadline: *ttl * 10 / 15, RetryPeriod: *ttl * 2 / 15,
				Callbacks: leaderelection.LeaderCallbacks{
					OnStartedLeading: func(context.Context) { won() },
					OnStoppedLeading: func() {},
				},
			})
		}
	}
	return &open
}
