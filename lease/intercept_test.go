package lease

import (
	"errors"
	"io"
	"net"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/drm-cluster/drm/test/etcdtest"
)

// interceptCalls starts a gRPC proxy for e and returns its endpoints. The proxy calls before ahead of each call of method,
// and fails that call if before returns an error.
func interceptCalls(t *testing.T, e *etcdtest.Server, method string, before func() error) []string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	etcd := etcdtest.Client(t, e.Endpoints()).ActiveConnection()
	var running sync.WaitGroup
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, client grpc.ServerStream) error {
		called, _ := grpc.MethodFromServerStream(client)
		if called == method {
			if err := before(); err != nil {
				return err
			}
		}
		headers, _ := metadata.FromIncomingContext(client.Context())
		ctx := metadata.NewOutgoingContext(client.Context(), headers)
		upstream, err := etcd.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, called)
		if err != nil {
			return err
		}
		running.Go(func() {
			_ = copyMessages(upstream.SendMsg, client.RecvMsg) // the other direction reports the error
			_ = upstream.CloseSend()
		})
		return copyMessages(client.SendMsg, upstream.RecvMsg)
	}))
	running.Go(func() { _ = server.Serve(listener) })
	t.Cleanup(func() { server.Stop(); running.Wait() })
	return []string{"http://" + listener.Addr().String()}
}

func copyMessages(send, receive func(any) error) error {
	for {
		var message pb.StatusRequest // has no fields, so it carries any message as unknown fields
		if err := receive(&message); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if err := send(&message); err != nil {
			return err
		}
	}
}
