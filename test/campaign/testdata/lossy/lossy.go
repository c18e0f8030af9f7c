// Package lossy loses the responses to writes that etcd has applied, while the file named by CAMPAIGN_LOSSY exists. It
// appends a line to that file for each: "status" if the request has written a status record, and otherwise "other".
//
// A firewall can't do this. TCP repeats a response that is dropped, and a node is fenced before the write times out.
package lossy

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// DialOptions returns the options with which a connection loses responses, or nil without CAMPAIGN_LOSSY.
func DialOptions() []grpc.DialOption {
	if os.Getenv("CAMPAIGN_LOSSY") == "" {
		return nil
	}
	return []grpc.DialOption{grpc.WithUnaryInterceptor(loseResponse)}
}

// loseResponse loses the response to every write of a status, and to one in four of the other writes.
func loseResponse(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, call grpc.UnaryInvoker, options ...grpc.CallOption) error {
	err := call(ctx, method, request, reply, conn, options...)
	txn, _ := request.(*pb.TxnRequest)
	keys, kind := strings.Join(listWrittenKeys(txn), " "), "other"
	if strings.Contains(keys, "/status/http_poll/n") {
		kind = "status"
	}
	if err != nil || keys == "" || kind == "other" && rand.IntN(4) > 0 {
		return err
	}
	log, err := os.OpenFile(os.Getenv("CAMPAIGN_LOSSY"), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return nil // the fault is not active
	}
	defer log.Close()
	fmt.Fprintln(log, kind)
	return status.Error(codes.Unavailable, "the campaign has lost the response")
}

// listWrittenKeys returns the keys that txn, which may be nil, puts or deletes if its conditions hold.
func listWrittenKeys(txn *pb.TxnRequest) (keys []string) {
	for _, op := range txn.GetSuccess() {
		if key := string(op.GetRequestPut().GetKey()) + string(op.GetRequestDeleteRange().GetKey()); key != "" {
			keys = append(keys, key)
		}
		keys = append(keys, listWrittenKeys(op.GetRequestTxn())...)
	}
	return keys
}
