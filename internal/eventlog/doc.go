// Package eventlog implements the event log: topics stored in etcd.
//
//	drm publish, POST /v1/events/<topic>, etcdctl put
//	      │ Publisher; on leases of MaxRetention, unless trim deletes the events
//	      ▼
//	topics/<topic>/<id>      one key for each event, written once
//	      │ one listing and one watch for the node, from the first Subscribe on
//	      ▼
//	    Log ──▶ index: each topic's events in log order, with a bounded cache of values
//	             ├──▶ Subscription ──▶ consumer
//	             └──▶ Subscription ──▶ …
//
// # Guarantees
//
//   - A Subscription returns every stored event of its topics once, ordered by position: by revision, and by name
//     within one transaction. Events published during a lost connection or a compaction are not missed, because an
//     event stays under its key and the keys are listed again.
//   - An event that is deleted or overwritten before a Subscription has returned it is reported as a gap. Events
//     deleted while the node was not following the log leave no trace.
//   - An overwritten key is a new event with a different ID.
//   - A Publisher confirms an event only after the store has committed it, and publishes it once under one ID. Events
//     published in one call keep their order.
//   - Events that are not cached are read within one window of bytes for the node, which shrinks when etcd is slow or
//     a read fails. Readers wait for their turn, and share the read of an event.
//   - An idle Subscription costs a few hundred bytes and no wake-ups. Finding its next event visits no topic that has
//     none.
package eventlog
