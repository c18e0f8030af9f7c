// Package command runs foreign programs under the library's Lock, Cron and Handle: drm exec and drm work. It is for
// Linux only.
//
//	supervisor ─▶ worker ─▶ command, in a process group of its own
//
// This package decides when a command runs and what it is given. Package supervise starts and ends it.
//
// The command line always comes from the operator. A spec reaches a command on standard input, and in no other way.
package command
