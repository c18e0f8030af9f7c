// Command program is a supervised user of the library, whose first argument selects a mode. See supervise_test.go.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"runtime/debug"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/drm-cluster/drm"
)

func main() {
	if os.Args[1] == "crash" {
		_ = debug.SetCrashOutput(os.Stdout, debug.CrashOptions{}) // after an error, the test misses the report
	}
	drm.Supervise()
	drm.Supervise()
	switch os.Args[1] {
	case "describe":
		describe()
	case "signals":
		printSignals()
	case "lock":
		lock(os.Args[2])
	case "crash":
		panic("on purpose")
	}
}

// describe prints what the process has inherited.
func describe() {
	name, _ := os.ReadFile("/proc/self/comm")
	third, _ := io.ReadAll(os.NewFile(3, "third"))
	fourth, _ := io.ReadAll(os.NewFile(4, "fourth"))
	fmt.Printf("name=%s 3=%s 4=%s addressed=%t nohup=%t parent=%d\n", strings.TrimSpace(string(name)), third, fourth,
		os.Getenv("LISTEN_PID") == strconv.Itoa(os.Getpid()), signal.Ignored(syscall.SIGHUP), os.Getppid())
}

// printSignals prints each SIGINT and SIGWINCH, and dies of SIGTERM.
func printSignals() {
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGWINCH)
	fmt.Println("ready")
	for s := range signals {
		fmt.Println(s)
	}
}

// lock holds a lock until it is lost, and then takes half a second to return.
func lock(ttl string) {
	o := drm.Options{}
	o.TTL, _ = time.ParseDuration(ttl)
	node, err := drm.Open(context.Background(), o)
	for err != nil { // etcd is busy
		log.Print(err)
		node, err = drm.Open(context.Background(), o)
	}
	fmt.Println("asks", os.Getpid())
	log.Print(node.Lock(context.Background(), "x", func(ctx context.Context, _ int64) error {
		fmt.Println("enters", time.Now().UnixNano())
		<-ctx.Done()
		time.Sleep(500 * time.Millisecond)
		fmt.Println("leaves", time.Now().UnixNano())
		return nil
	}))
}
