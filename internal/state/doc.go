// Package state stores the data of a resource that must survive a failover, such as a cursor, for drm's own use.
//
// The holder's epoch is the fencing token of every write.
//
//	runner ─▶ RunState.Write ─┐                          state/<kind>/<id>/…
//	runner ─▶ RunState.Write ─┼─▶ Batcher.Run ─▶ Commit ─▶ each op: if the claim's epoch and the fence are unchanged
//	runner ─▶ RunState.Write ─┘      (concurrent writes share one request)
//	operator ─▶ SubmitAsk ─▶ asks/<kind>/<id>/… ─▶ RunState.WatchAsks, RunState.CompleteAsk
//	ended run ─▶ RunState.AskNextHolder ─┘
//	login ─▶ RunState.ProbeTokens, RunState.SaveTokens ─▶ tokens/<kind>/<id>
//
// Each node has one Batcher, which batches the writes. Each run of a resource has one RunState, through which it reads
// and writes.
//
// # Guarantees
//
//   - A write is atomic, and is applied only while the claim is at the writer's epoch. A former holder therefore can't
//     change what its successor has read; it gets ErrFenced.
//   - A delayed copy of a request can't overwrite a later write of the same epoch. Each write is also guarded by the
//     revision of a fence key, which every retry changes.
//   - A write is sent immediately if no request is in flight. Otherwise it shares the next request with other writes.
//     Only RunState.WriteLazily may wait, for up to 50 ms, while no request is in flight.
//   - Token records are sent before all other queued writes. A slow store gets one request at a time.
package state
