//go:build linux

// Package fleet runs drm nodes as real processes, for the integration tests and the benchmark. It starts "drm run" or
// "drm work", finds the worker under each supervisor, kills, freezes and resumes either, and writes to etcd as an
// operator would.
//
// No process outlives its Fleet. Close kills the remaining nodes, and each node has a lifeline pipe that makes it shut
// down when this process exits for any reason.
package fleet
