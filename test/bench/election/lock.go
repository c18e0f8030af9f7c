package main

import (
	"context"
	"encoding/json"
	"errors"

	clientv3 "go.etcd.io/etcd/client/v3"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

// lock is a resourcelock.Interface on one key of etcd.
type lock struct {
	*elections
	key, node string
	seen      int64 // last seen mod revision of the key; 0 if it did not exist
}

func (l *lock) Get(ctx context.Context) (*resourcelock.LeaderElectionRecord, []byte, error) {
	found, err := l.client.Get(ctx, l.key)
	if err != nil {
		return nil, nil, err
	}
	if len(found.Kvs) == 0 {
		l.seen = 0
		return nil, nil, apierrors.NewNotFound(schema.GroupResource{Resource: "leases"}, l.key)
	}
	kv, record := found.Kvs[0], &resourcelock.LeaderElectionRecord{}
	l.seen = kv.ModRevision
	return record, kv.Value, json.Unmarshal(kv.Value, record)
}

func (l *lock) Create(ctx context.Context, record resourcelock.LeaderElectionRecord) error {
	return l.Update(ctx, record)
}

func (l *lock) Update(ctx context.Context, record resourcelock.LeaderElectionRecord) error {
	text, err := json.Marshal(record)
	if err != nil {
		return err
	}
	l.writes.Add(1)
	unchanged := clientv3.Compare(clientv3.ModRevision(l.key), "=", l.seen)
	answer, err := l.client.Txn(ctx).If(unchanged).Then(clientv3.OpPut(l.key, string(text))).Commit()
	if err != nil {
		return err
	}
	if !answer.Succeeded {
		return errors.New("update record: concurrent update")
	}
	l.seen = answer.Header.Revision
	return nil
}

func (l *lock) RecordEvent(string) {}
func (l *lock) Identity() string   { return l.node }
func (l *lock) Describe() string   { return l.key }
