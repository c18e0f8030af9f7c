// Package pipeline is what the feed kinds have in common. A kind speaks its protocol, and leaves to this package what
// follows a received message and what follows a failure.
//
//	message ─▶ Rules: items, filter, transform, id ─▶ Feed: buffer, gaps ─▶ sink ─▶ Checkpoints, Acks ─▶ the source
//	error ───▶ Failure: state and delay ─▶ Connector: backoff, retry after 401 ─▶ Feed: status, metrics, log, notices
//
// Every message that a source offers ends in one of these ways:
//
//  1. The sink has accepted it.
//  2. It can be read again, because it is not settled: no acknowledgement was sent, and no stored position has passed it.
//  3. It is a dead letter.
//  4. The spec has excluded it, or it is a duplicate.
//  5. It is lost, and the sink gets a gap in its place. A loss that drm has decided (Feed.Drop, a full buffer, a
//     rejection) is also counted, shows in the status for five minutes, and is published as a notice.
//
// A kind keeps to this by moving a stored position only as far as Feed.IsSettled allows, and by queuing a gap whenever
// it can't show that nothing was missed (Order). It queues that gap before the next item, and before any position
// that would hide the gap from the next run. A gap has a start only if that is proven (Watermark). A message that an
// expression has failed on is settled only after a later one has worked (failed.go). test/conservation checks the
// result from outside.
package pipeline
