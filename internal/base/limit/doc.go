// Package limit decides when work may begin, so that overload slows drm down and never collapses it, and one resource's
// trouble stays its own. Work waits here for its turn, where no timeout runs, and not at the slow side, which would
// spend its time on work that was given up.
//
//	what is slow            work waits at   bound
//	the node's CPU          Processor       a few steps of starts for each core
//	                        Pacer           the messages of one run for each core
//	                        CPU             one new connection a second, while those that are open wait
//	a server                Servers         attempts in flight, which a Window adapts to the server
//	a server that says so   Cooldowns       no attempts of an account, or single ones for a whole host
//	the node's renewals     Brake           no starts or logins, and one slot of the Processor, until they have caught up
//	etcd                    Batcher         a few requests, which concurrent callers share
//	anything, fixed limit   Slots           a constant
//	a group of fixed limits Ceilings        the highest of them
//
// A Timeout doesn't count the time for which its work waits for the Processor or a server. Queue is the queue on which
// these types, and the limiters of other packages, are built.
package limit
