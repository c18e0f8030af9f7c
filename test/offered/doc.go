// Package offered checks that drm keeps the interfaces of the last release, and opens the stored data of each.
//
// Each release has a directory, named after its commit (see docs/upgrades.md):
//
//	outside/             the specs of its docs and examples; of the last release also the flags by command, routes,
//	                     metrics and exit codes
//	stored.tar.gz        the data of an etcd whose drm nodes were killed: delivered, waiting and dead events,
//	                     cursors of a poll and of a Redis stream, a source's resources, a cordon, and a last good
//	                     spec beside an invalid one; since 0.2 also a reserved event ID, a value saved through
//	                     the library, and resources owned by "drm apply"; since 0.3 also an access token, a rotated
//	                     refresh token, a cursor saved through "drm work", and a schedule's record; since 0.4 also
//	                     the rows seen in a CSV file, and the schedule's pause and history; since 0.5 also the marker
//	                     of a job with --once-in; since 0.6 the event with the reserved ID has no lease
//
// The tests run the current drm against these files. Never edit them: a failure here means that users' programs or data
// would break.
//
// names.txt has the Go names of the four packages that programs import, with their types. Add a line for a new name.
// Removing or changing one needs a step in the changelog.
//
// This command records a release. It builds the commit, runs it with redis-server and on the ports 38431 to 38433, and
// checks the record before it writes the directory:
//
//	go test -tags e2e ./test/offered -timeout 30m -run TestRecord -record COMMIT
//
// A new exit code needs a command line in testdata/commands. A new stored format needs a step in recordStored, and a
// check in checkArchive.
package offered
