//go:build e2e

package manual

import clientv3 "go.etcd.io/etcd/client/v3"

var trimScenarios = scenarios{
	"Change the retention of events": func(s *stage) {
		client, err := clientv3.New(clientv3.Config{Endpoints: s.etcd.Endpoints()})
		s.must(err)
		defer client.Close()
		deleted := client.Watch(s.t.Context(), "/drm/topics/", clientv3.WithPrefix(), clientv3.WithFilterPut(), clientv3.WithRev(1))
		s.publish("orders", "o-1", "order.paid", `{}`)
		s.put("trim", `"1h"`, `"0s", "every": "1s"`)
		change := receive(s.t, deleted, "the event was not deleted")
		s.must(change.Err())
		s.expectText("the deleted key", string(change.Events[0].Kv.Key), "/drm/topics/orders/o-1")
	},
}
