package lease

import (
	"context"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

func TestCheckReportsUnreachableEtcd(t *testing.T) {
	s := open(t, []string{"http://127.0.0.1:1"}, func(c *Config) { c.RequestTimeout = time.Second })
	_, err := s.Check(testContext(t))
	wantErrorContains(t, err, "reach etcd", "127.0.0.1:1", "connection refused", "check the address")

	e := etcdtest.Start(t)
	half := open(t, []string{e.Endpoint, "http://127.0.0.1:1"}, func(c *Config) { c.RequestTimeout = time.Second })
	warnings, err := half.Check(testContext(t))
	if err != nil || len(warnings) != 1 || !strings.Contains(warnings[0], "127.0.0.1:1") {
		t.Errorf("one of two: %q, %v; want a warning", warnings, err)
	}
}

func TestCheckServerWarnsOfOldVersions(t *testing.T) {
	t.Parallel()
	endpoints := []string{"http://127.0.0.1:1", etcdtest.Start(t).Endpoint} // a member that is down is no warning
	for version, want := range map[string]string{"3.4.23": "too old", "3.5.16": "stale reads", "3.6.13": "quota", "3.7.1": ""} {
		setVersion := func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
			err := invoke(ctx, method, request, reply, conn, options...)
			if status, ok := reply.(*pb.StatusResponse); ok {
				status.Version = version
			}
			return err
		}
		s := open(t, endpoints, func(c *Config) { c.DialOptions = []grpc.DialOption{grpc.WithChainUnaryInterceptor(setVersion)} })
		warnings, err := s.CheckServer(testContext(t))
		if got := strings.Join(warnings, "\n"); err != nil || !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("etcd %s: got %q, %v; want %q", version, got, err, want)
		}
	}
}

func TestCheckWarnsOfAHistoryThatIsNeverCompacted(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	e := etcdtest.Start(t)
	s := open(t, e.Endpoints())
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	// Every request makes one revision, however much it writes.
	work := make(chan int, largeHistory)
	for i := range largeHistory {
		work <- i
	}
	close(work)
	done := make(chan error, 16)
	for range 16 {
		go func() {
			for range work {
				if _, err := s.Commit(ctx, []cluster.Op{put("claims/a/1")}); err != nil {
					done <- err
					return
				}
			}
			done <- nil
		}()
	}
	for range 16 {
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}
	warnings, err := s.Check(ctx)
	if err != nil || len(warnings) != 1 || !strings.Contains(warnings[0], "--auto-compaction-retention") {
		t.Errorf("%q, %v; want a warning", warnings, err)
	}
	if _, err := etcdtest.Client(t, e.Endpoints()).Compact(ctx, 1000, clientv3.WithCompactPhysical()); err != nil {
		t.Fatal(err)
	}
	if warnings, err = s.Check(ctx); err != nil || len(warnings) != 0 {
		t.Errorf("once compacted: %q, %v; want none", warnings, err)
	}
}

func TestVersionWarnings(t *testing.T) {
	for version, want := range map[string]string{
		"3.4.45": "error", "2.3.0": "error", "3.7": "error", "3.x.1": "error",
		"3.5.27": "stale reads", "3.6.8": "stale reads", "3.5.32": "quota", "3.6.13": "quota", "3.7.0": "quota",
		"3.5.33": "", "3.6.14": "", "3.7.1": "", "3.7.3": "", "3.8.0-alpha.0": "", "4.0.0": "",
	} {
		warning, err := checkVersion(version)
		got := ""
		if err != nil {
			got = "error"
		}
		if got != want && (want == "" || !strings.Contains(warning, want)) || want == "" && warning != "" {
			t.Errorf("%s: %q, %v; want %q", version, warning, err, want)
		}
	}
}
