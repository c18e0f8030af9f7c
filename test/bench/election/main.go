// Command election measures client-go's leader election, one for each resource, when the machine that leads all of them
// is lost. test/bench runs it; it is a module of its own, so that drm doesn't depend on Kubernetes.
//
// Its records lie in etcd as an API server would put them there. What the API server itself costs is left out.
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
	endpoint  = flag.String("endpoint", "", "of etcd")
	prefix    = flag.String("prefix", "/election/", "of the keys")
	resources = flag.Int("resources", 333, "how many elections")
	ttl       = flag.Duration("ttl", 8*time.Second, "the lease duration; the other times are to it as by default")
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
	e.stand(first, "n1").Wait()
	others := e.stand(context.Background(), "n2", "n3")
	e.writes.Store(0)
	time.Sleep(*ttl)
	writes, lost := e.writes.Load(), time.Now()
	lose() // it releases nothing
	others.Wait()
	// Seconds until all are led again, and writes a second while nothing happened.
	fmt.Println(time.Since(lost).Seconds(), float64(writes)/ttl.Seconds())
}

// elections are those of all resources.
type elections struct {
	client *clientv3.Client
	writes atomic.Int64
}

// stand has nodes stand in every election until ctx ends, and returns what waits until they have won them all.
func (e *elections) stand(ctx context.Context, nodes ...string) *sync.WaitGroup {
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
