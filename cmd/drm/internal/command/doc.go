// Package command runs external programs under the library's Lock, Cron and Handle. It implements drm exec and drm
// work, on Linux only.
//
//	supervisor ─▶ worker ─▶ command, in its own process group
//
// This package decides when a command runs and what input it gets. Package supervise starts and stops the processes.
//
// The command line always comes from the operator. A spec reaches a command only through standard input.
package command
