// Package limit decides when work may begin, so that overload slows drm down and never collapses it. Work waits here
// for its turn, where no timeout runs, and not at the slow side, which would spend its time on work that was given up.
//
//	what is slow            work waits at   bound
//	the node's CPU          Processor       a few operations for each core
//	a server                Window          attempts in flight, which follow the server's latency
//	the node's renewals     Brake           no starts or logins, and one slot of a Processor, until they have caught up
//	etcd                    Batcher         a few requests, which concurrent callers share
//	anything, fixed limit   Slots           a constant
//
// A Timeout doesn't count the time for which its work waits at a Processor or a Window. Queue is the FIFO queue on
// which these types, and the limiters of other packages, are built.
package limit
