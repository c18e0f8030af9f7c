//go:build linux

// Command execprobe is the command in the tests of drm exec. Each argument is a step.
//
// It prints the name of each signal, so only SIGKILL ends it early. It holds a flock on its working directory, and
// prints "overlap" if another probe is alive there.
package main

import (
	"fmt"
	"log"
	"os"
	"os/signal"

	"golang.org/x/sys/unix"
)

func main() {
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, unix.SIGTERM, unix.SIGINT, unix.SIGHUP, unix.SIGQUIT, unix.SIGUSR1, unix.SIGUSR2, unix.SIGWINCH)
	go func() {
		for s := range signals {
			fmt.Println(s)
		}
	}()
	if unix.Flock(openPath("."), unix.LOCK_EX|unix.LOCK_NB) != nil {
		fmt.Println("overlap")
	}
	for _, step := range os.Args[1:] {
		if err := runStep(step); err != nil {
			log.Fatalf("%s: %v", step, err)
		}
	}
}

func openPath(path string) int {
	fd, err := unix.Open(path, unix.O_RDONLY, 0)
	if err != nil {
		log.Fatalf("open %s: %v", path, err)
	}
	return fd
}

func runStep(step string) (err error) {
	switch step {
	case "ready":
		fmt.Println("ready", os.Getpid())
	case "setsid":
		_, err = unix.Setsid()
	case "foreground":
		var group uint32
		group, err = unix.IoctlGetUint32(openPath("/dev/tty"), unix.TIOCGPGRP)
		fmt.Println("foreground", int(group) == unix.Getpgrp())
	case "read":
		var word string
		_, err = fmt.Scanln(&word)
		fmt.Println("read", word)
	case "hang":
		select {}
	default:
		err = os.ErrInvalid
	}
	return err
}
