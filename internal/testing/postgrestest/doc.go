// Package postgrestest runs PostgreSQL on Linux, for tests and benchmarks.
package postgrestest
