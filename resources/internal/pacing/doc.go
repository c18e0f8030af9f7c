// Package pacing decides when a resource may connect: backoff, connect_limit and host_limit.
package pacing
