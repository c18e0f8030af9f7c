// Package lease implements cluster.Store on etcd. It promises nothing: programs connect to etcd with
// [github.com/drm-cluster/drm].
//
// The package knows nothing of drm's protocol beyond [cluster.Store].
//
// # Guarantees
//
//   - One endpoint that is frozen, partitioned or down delays a renewal by milliseconds, and any other request by at
//     most its timeout. The loss of quorum is etcd's own limit.
//   - A connection that stops responding is replaced, so an endpoint may be a load balancer or a name whose address
//     changes. Handshakes back off, so that they don't add to the load of an etcd that is only slow.
//   - The SentAt of an acknowledged renewal is read before the matching request is sent. Responses are matched by
//     stream and lease, and those of an abandoned stream are discarded.
//   - Once a leader has served a linearizable request, no later renewal is acknowledged by one of its predecessors.
//   - Follow delivers every change once, in revision order, with each revision in one batch. This holds across lost
//     connections, expired tokens and compaction. Fresh is read before the revision that it vouches for.
//   - ErrLeaseNotFound and ErrRefused mean that nothing was written. After any other error the outcome is unknown.
//   - Requests go only to the cluster that most endpoints named at the first request, for as long as any endpoint has
//     it.
//   - A restored or replaced etcd is detected at the next linearizable response. Every call then fails with ErrRestored
//     until Follow is called again.
//
// # Design
//
//	            member 1        member 2        member 3      one per endpoint
//	keepalives  ───stream───    ───stream───    ·             Renew also uses the next member when
//	watches     ·               ───stream───    ·             the first is late (150 ms, TTL/10)
//	requests    Commit, Grant, Revoke, pages, the revision
//
// Each member has three connections and one auth token. The package uses etcd's gRPC API directly, because the official
// client's balancer keeps using a frozen member, its KeepAlive counts the TTL from the response, and its watch buffers
// without bound.
//
// Every request starts at the preferred member: the one that responded last, initially a random one. Idempotent
// requests (reads, Grant with our own ID, Revoke) are hedged: they also go to the next member when one is late. A
// Commit is sent once. It moves on only from a member that provably applied nothing, such as one that is not connected
// or has no leader.
//
//	store.go      Open, Close, Grant, Revoke
//	inspect.go    listing, inspecting and extending leases on which no claim depends
//	keepalive.go  renewal rounds and their streams; how long a lease has not been renewed
//	election.go   raft terms: noticing an election, recognizing a deposed leader's acks, and the leader's tenure
//	commit.go     transactions, including those that etcd applies despite a NOSPACE error
//	read.go       reads of single keys
//	read_batch.go reads that share a request
//	position.go   a key's position in the queue of a lock
//	list.go       listings, streamed or in pages
//	watch.go      Follow: events and restarts
//	probe.go      the reads of the revision that prove a watch fresh
//	lag.go        a watch leaves a member that falls behind
//	relist.go     the background listing that repairs lost events
//	hedge.go      hedged requests
//	endpoints.go  the list of members: reloading, discovery and health
//	member.go     one endpoint
//	channel.go    calls on a connection that is replaced when it stops working
//	redial.go     when and how fast a connection is replaced
//	addresses.go  which address of a name a new connection tries first
//	connection.go the sockets of one connection, and the cluster that responds on them
//	choice.go     the vote among endpoints that belong to different clusters
//	lone.go       clusters that have the same ID, and differ in their member lists
//	restore.go    detection of a restored etcd
//	login.go      credentials and auth tokens
//	config.go     settings and TLS
//	certificates.go  the members' certificates, and the errors that they cause
//	check.go      version, permission and alarm checks
//	errors.go     classification of etcd's errors, and advice for operators
//	life.go       proof that a process has exited
//	clock.go      Boottime, in a file for each platform; for Linux, beside the proof of an exit
//	sleep.go      a timer on that clock, in a file for Linux and one for the rest
//
// # Freshness
//
// Every FreshEvery, Follow takes t = Boottime() and then reads the revision r linearizably. Every write committed
// before t is at or below r. When Follow has delivered everything up to r, it sends Fresh t. etcd reports a watch's
// progress only on request, and never below the watch's start revision. Follow therefore requests progress while it is
// behind r, on a stream that no other watch shares. If the read times out, one with a longer timeout runs beside the
// next. A watch moves to another member, without a listing, if its own is silent or has fallen behind.
// FollowRange needs a proof less often, and takes one of those reads if there is one.
//
// # Not supported
//
// etcd's grpc-proxy (it responds to renewals with the results of earlier ones; Check warns about it), DNS discovery,
// and etcd before 3.5.
package lease
