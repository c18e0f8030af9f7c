// Command etcd is the server that package etcdtest starts. It exits when its standard input is closed, so it never
// outlives a test.
//
//	etcd [arguments]      etcd's own command line
//	etcd embed [flags]    a single embedded member
//
// The embedded member prints "ok" when it is ready, and again after each command that it reads from standard input:
// "block" opens a write transaction, "unblock" ends the transaction, and "close" shuts the member down.
package main

import (
	"bufio"
	"context"
	"expvar"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"go.etcd.io/etcd/pkg/v3/flags"
	"go.etcd.io/etcd/pkg/v3/traceutil"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdmain"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

func main() {
	commands := make(chan string)
	go readCommands(commands)
	if len(os.Args) < 2 || os.Args[1] != "embed" {
		etcdmain.Main(os.Args)
		return
	}
	if err := runEmbedded(parseConfig(os.Args[2:]), commands, os.Stdout); err != nil {
		log.Fatal(err)
	}
}

// readCommands forwards the lines of standard input, and ends the process after the last one.
func readCommands(commands chan<- string) {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		commands <- lines.Text()
	}
	os.Exit(1)
}

// parseConfig returns the configuration of a one-member cluster. Of the flags that take lists, only the listen URLs
// and the advertised client URLs have an effect.
func parseConfig(args []string) *embed.Config {
	cfg, set := embed.NewConfig(), flag.NewFlagSet("etcd embed", flag.ExitOnError)
	cfg.AddFlags(set)
	_ = set.Parse(args) // exits on error
	cfg.ListenPeerUrls = flags.UniqueURLsFromFlag(set, "listen-peer-urls")
	cfg.ListenClientUrls = flags.UniqueURLsFromFlag(set, "listen-client-urls")
	cfg.AdvertisePeerUrls, cfg.AdvertiseClientUrls = cfg.ListenPeerUrls, cfg.ListenClientUrls
	if flags.IsSet(set, "advertise-client-urls") {
		cfg.AdvertiseClientUrls = flags.UniqueURLsFromFlag(set, "advertise-client-urls")
	}
	cfg.InitialCluster = cfg.InitialClusterFromName(cfg.Name)
	return cfg
}

func runEmbedded(cfg *embed.Config, commands <-chan string, replies io.Writer) error {
	etcd, err := embed.StartEtcd(cfg)
	if err != nil {
		return fmt.Errorf("start member: %w", err)
	}
	if err := electLeader(etcd); err != nil {
		return fmt.Errorf("elect leader: %w", err)
	}
	var unblock func()
	for {
		fmt.Fprintln(replies, "ok")
		switch command := <-commands; command {
		case "block":
			unblock = etcd.Server.KV().Write(traceutil.TODO()).End
		case "unblock":
			unblock()
		case "close":
			etcd.Close()
		default:
			return fmt.Errorf("unknown command %q", command)
		}
	}
}

// electLeader makes the member campaign without waiting for its election timeout, and returns when it is ready. A
// faster Raft clock would do that too, but would triple the CPU time of an idle member.
func electLeader(etcd *embed.Etcd) error {
	id := uint64(etcd.Server.MemberID())
	for retry := time.Tick(5 * time.Millisecond); ; {
		select {
		case <-etcd.Server.ReadyNotify():
			return nil
		case err := <-etcd.Err():
			return err
		case <-retry: // Raft ignores the message until the membership is applied
			if !hasAppliedLog() {
				continue
			}
			message := &raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: &id, To: &id}
			if err := etcd.Server.Process(context.Background(), message); err != nil {
				return err
			}
		}
	}
}

// hasAppliedLog reports whether Raft knows that the member has applied all committed entries. An earlier campaign scans
// those entries, and panics if etcd has compacted them, as it does after replaying more than 100.
func hasAppliedLog() bool {
	status, ok := expvar.Get("raft.status").(expvar.Func).Value().(raft.Status)
	return ok && status.Applied == status.GetCommit()
}
