package etcdtest

import (
	"context"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/drm-cluster/drm/internal/testing/long"
)

// Client returns an etcd client for the test's own requests. It is closed when the test ends.
func Client(t testing.TB, endpoints []string, configure ...func(*clientv3.Config)) *clientv3.Client {
	t.Helper()
	cfg := clientv3.Config{
		Endpoints: endpoints, DialTimeout: long.Timeout(), Logger: zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(retryOnTimeout)},
	}
	for _, c := range configure {
		c(&cfg)
	}
	client, err := clientv3.New(cfg)
	if err != nil {
		t.Fatalf("open etcd client: %v", err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

// retryOnTimeout is a gRPC interceptor that retries requests that etcd has timed out, which happens on a busy machine.
func retryOnTimeout(ctx context.Context, method string, req, reply any, c *grpc.ClientConn, call grpc.UnaryInvoker, options ...grpc.CallOption) error {
	for end := time.Now().Add(long.Timeout()); ; {
		err := call(ctx, method, req, reply, c, options...)
		if !strings.HasPrefix(status.Convert(err).Message(), "etcdserver: request timed out") || ctx.Err() != nil || time.Now().After(end) {
			return err
		}
	}
}

// ContextUntilPut returns a context that is cancelled by the next put of a key with the given prefix.
func ContextUntilPut(t testing.TB, endpoints []string, prefix string) context.Context {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	changes := Client(t, endpoints).Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithFilterDelete(), clientv3.WithCreatedNotify())
	<-changes // wait until the watch is created
	go func() {
		<-changes
		cancel()
	}()
	return ctx
}
