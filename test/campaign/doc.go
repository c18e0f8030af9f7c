// Package campaign injects every fault that one machine can simulate into a drm cluster, in a seeded random order, and
// checks drm's guarantees from outside.
//
// The three etcd members and five nodes are real processes. Each has its own network namespace. A node also has its own
// wall clock and supervisor, and is restarted when it exits, as under systemd.
//
// The schedule is a shuffled list of all faults, the deck. Faults are drawn from it in rounds of several at a time, of
// which at most one hits etcd and at most two hit nodes. A round that starts nodes never removes the claims of live
// holders by hand, because drm protects a joining node only from the revocations that follow an election. An empty deck
// is reshuffled.
//
//	for each round:  inject all ──▶ converged during the faults? ──▶ heal all ──▶ converged again? ──▶ leaks?
//
// The cluster has converged when every resource has one connection, under its claim's epoch, from a node that is not
// frozen or cut off, and there are no other connections. The nodes are not consulted: the evidence comes from the
// server at the other end (package recorder), the kernel's socket tables at both ends, and etcd.
//
// The checks are:
//
//   - A resource has at most one live runner: no second connection arrives while the first is open on its node. The
//     only exception is a node frozen with its supervisor, which must send nothing and disconnect when it resumes.
//   - A lock has one holder. A program in each node's network namespace takes locks and records when it holds them.
//   - Epochs only grow: the server sees no epoch twice, and none below one that it has seen.
//   - All resources are held again within the bound of the faults.
//   - No resource moves from a healthy node to one in a crash loop (faults_crashloop.go).
//   - Nothing leaks: the goroutine and descriptor counts of surviving processes stay level.
//   - Operations on claims are linearizable (porcupine), every acknowledged write is in etcd, and every change in etcd
//     is explained by a node's log.
//   - Reports are true: the commands, the API, the metrics and an open web page agree with the evidence (truth.go,
//     reports.go), both during the faults and after them.
//
// Two faults exploit an etcd leader that doesn't know that it is deposed (faults_starved.go, faults_paused.go). They
// take a round each, and add a holder and a standby whose timing suits them (pair.go), under the first two checks.
//
// Ordinary etcd events (ordinary.go) run one at a time under a stricter check: no connection may close.
//
// Without flags, the test runs one round with lenient time limits. The longer forms need an idle machine, because
// throttled disks stall other writers on the same file system. docs/internals/faults.md says what each form enforces.
//
//	go test -tags e2e ./test/campaign -v -args -campaign.deck                              every fault once
//	go test -tags e2e ./test/campaign -v -timeout 0 -args -campaign 30m                    half an hour; prints its seed
//	go test -tags e2e ./test/campaign -v -timeout 0 -args -campaign 30m -campaign.seed 7   repeat a schedule
//	go test -tags e2e ./test/campaign -v -timeout 0 -args -campaign.broken                 each check must catch a planted bug
//
// Network faults need root, ip, nft, nsenter, ss and unshare. If these are missing, the test fails, or with
// -campaign.lenient leaves the faults out. Slow disks are left out without cgroups v1, and the page without Chromium.
// Stepping a clock needs cgo, so all of the commands above need a C compiler.
package campaign
