package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/lease"
)

// oldEtcd is a fake etcd server that reports an unsupported version.
type oldEtcd struct {
	pb.UnimplementedMaintenanceServer
}

func (oldEtcd) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{Version: "3.4.30"}, nil
}

// A reachable but unusable etcd makes a node exit at startup, with advice and an exit code that shows whether a restart
// can help.
func TestUnusableEtcd(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	old := grpc.NewServer()
	pb.RegisterMaintenanceServer(old, oldEtcd{})
	var serving sync.WaitGroup
	serving.Go(func() { _ = old.Serve(listener) })
	t.Cleanup(func() { old.Stop(); serving.Wait() })

	full := etcdtest.Start(t)
	full.SetAlarm(t, pb.AlarmRequest_ACTIVATE, pb.AlarmType_NOSPACE)

	for _, test := range []struct {
		name, endpoint string
		code           int
		wantText       []string
	}{
		{"too old", "http://" + listener.Addr().String(), exitConfig, []string{"3.4.30 is too old", "upgrade"}},
		{"no space", full.Endpoint, exitUnreachable, []string{"NOSPACE", "runbooks.md#drmetcdalarm", "etcdctl alarm disarm"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			code, _, output := callDRM(nil, "run", "--endpoints", test.endpoint)
			if code != test.code {
				t.Errorf("exit code %d, want %d", code, test.code)
			}
			for _, text := range test.wantText {
				if !strings.Contains(output, text) || strings.Contains(output, "--endpoints") {
					t.Errorf("it does not say %q, or speaks of --endpoints: %s", text, output)
				}
			}
		})
	}
}

// callbackHandler is a log handler that passes each message to onMessage.
type callbackHandler struct {
	slog.Handler
	onMessage func(line string)
}

func (l callbackHandler) WithAttrs([]slog.Attr) slog.Handler { return l }

func (l callbackHandler) Handle(_ context.Context, r slog.Record) error {
	l.onMessage(r.Message)
	return nil
}

// With --wait-for-etcd, a node that starts before its etcd waits instead of exiting.
func TestNodeWaitsForEtcd(t *testing.T) {
	e := etcdtest.Start(t)
	e.Stop()
	cfg := lease.Config{Endpoints: e.Endpoints(), Prefix: "/drm/"}
	open := func(log slog.Handler, limit waitLimit) *node.Node {
		n, err := node.Open(t.Context(), node.Config{Etcd: cfg, Log: slog.New(log), WaitForEtcd: newWaitPolicy(cfg, limit)})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = n.Close() })
		return n
	}
	var code *codedError
	if err := open(slog.DiscardHandler, 0).AwaitEtcd(t.Context()); !errors.As(err, &code) || code.code != exitUnreachable {
		t.Errorf("without patience: %v", err)
	}
	waiting, logs := context.WithCancel(t.Context())
	defer logs()
	n := open(callbackHandler{slog.NewTextHandler(io.Discard, nil), func(line string) {
		if line == "waiting for etcd" {
			logs()
		}
	}}, waitLimit(long.Timeout()))
	if err := n.AwaitEtcd(waiting); !errors.Is(err, context.Canceled) {
		t.Fatalf("before etcd has started: %v", err)
	}
	e.Start(t)
	if err := n.AwaitEtcd(t.Context()); err != nil {
		t.Error(err)
	}
}
