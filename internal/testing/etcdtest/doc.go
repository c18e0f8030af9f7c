// Package etcdtest starts real etcd servers for tests.
//
// [Start] runs one member, which takes about 0.1 s and suits most tests. Its election timeout is 500 ms, half of
// etcd's default, so that a lease of 1 s is granted as requested.
//
// [Processes] runs a cluster whose members can be killed, frozen and restarted on the same ports and data. With
// DRM_TEST_ETCD=/path/to/etcd, these members run that version of etcd.
//
// No etcd needs to be installed: each member is a child process of the command in ./etcd, which [Build] compiles on
// first use. This package must not import the server itself. go mod tidy records the test dependencies of every
// imported package, so the server's modules would end up in the go.sum of each program that uses drm.
//
// Members listen on 127.0.0.1, keep their data in t.TempDir and end with the test, or with the test process if that
// crashes.
package etcdtest
