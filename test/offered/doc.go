// Package offered holds what each release offered to users and what it stored for them, so that neither breaks unseen.
//
// There is a folder for each release, named after its commit or version:
//
//	PACKAGE/surface.go   a Go program that uses every exported name as it was: "go vet" must compile it for ever
//	outside/             flags by command, routes, metrics, exit codes, and specs from the pages and examples of then
//	stored.tar.gz        the data of an etcd whose drm nodes were killed: events delivered, waiting and given up,
//	                     cursors of a poll and of a redis stream, a source's own resources, a cordon, a last good spec
//	                     beside an invalid one; since 698f37b also a taken event id, a value saved through the library,
//	                     and resources owned by "drm apply"
//
// The tests run today's drm beside them. Nothing in a release's folder is ever edited: a test that fails here tells
// that users' programs or data would break.
package offered
