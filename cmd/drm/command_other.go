//go:build !linux

package main

import "errors"

var errLinuxOnly = withExitCode(exitConfig, errors.New("drm exec and drm work require Linux, whose kernel terminates the command when drm is killed or frozen"))

func runExec(process, *execSettings) error { return errLinuxOnly }

func runWork(process, *settings) error { return errLinuxOnly }
