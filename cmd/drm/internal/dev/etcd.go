package dev

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"time"

	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/storage/wal"
)

// devEtcd is a single-member etcd embedded in this process.
type devEtcd struct {
	*embed.Etcd
	dir       string
	temporary bool // close removes dir
}

// startEtcd starts an etcd that listens on address and stores its data in dir, or in a temporary directory if dir is
// empty. It returns when etcd is ready. The caller must call close.
func startEtcd(address, dir string) (*devEtcd, error) {
	e := &devEtcd{dir: dir, temporary: dir == ""}
	if e.temporary {
		temp, err := makeTempDir()
		if err != nil {
			return nil, fmt.Errorf("start etcd: create a data directory: %w; specify one with --data-dir", err)
		}
		e.dir = temp
		wal.SegmentSizeBytes = 4 << 20 // etcd preallocates segments, and a container's /dev/shm has only 64 MB
	}
	server, err := embed.StartEtcd(etcdConfig(address, e.dir, e.temporary))
	if err != nil {
		e.removeTempDir()
		return nil, fmt.Errorf("start etcd in %s: %w", e.dir, err)
	}
	e.Etcd = server
	select {
	case <-server.Server.ReadyNotify():
		return e, nil
	case err = <-server.Err():
	case <-time.After(30 * time.Second):
		err = errors.New("not ready after 30 s; is the disk very slow?")
	}
	e.close()
	return nil, fmt.Errorf("start etcd in %s: %w", e.dir, err)
}

// makeTempDir creates a temporary directory. It falls back to /dev/shm and then the working directory, because an image
// that contains only drm has no /tmp.
func makeTempDir() (string, error) {
	dir, err := os.MkdirTemp("", "drm-dev-")
	for _, other := range []string{"/dev/shm", "."} {
		if err == nil {
			break
		}
		if found, failed := os.MkdirTemp(other, "drm-dev-"); failed == nil {
			dir, err = found, nil
		}
	}
	return dir, err
}

// etcdConfig returns the configuration of a single-member etcd. A temporary one skips fsync.
func etcdConfig(address, dir string, temporary bool) *embed.Config {
	cfg := embed.NewConfig()
	cfg.Name = "drm-dev"
	cfg.Dir = dir
	clients := url.URL{Scheme: "http", Host: address}
	peers := url.URL{Scheme: "http", Host: "127.0.0.1:0"} // there are no peers
	cfg.ListenClientUrls, cfg.AdvertiseClientUrls = []url.URL{clients}, []url.URL{clients}
	cfg.ListenPeerUrls, cfg.AdvertisePeerUrls = []url.URL{peers}, []url.URL{peers}
	cfg.InitialCluster = cfg.InitialClusterFromName(cfg.Name)
	cfg.AutoCompactionMode, cfg.AutoCompactionRetention = "periodic", "5m"
	if temporary { // throwaway data needs neither durability nor slow password hashes
		cfg.UnsafeNoFsync, cfg.BcryptCost = true, 4
	}
	cfg.LogLevel = "fatal" // startup errors are returned, and etcd's log would bury ours
	return cfg
}

func (e *devEtcd) close() {
	e.Close()
	e.removeTempDir()
}

func (e *devEtcd) removeTempDir() {
	if e.temporary {
		_ = os.RemoveAll(e.dir)
	}
}

// describeStorage returns the banner's note on where etcd's data is and whether it persists.
func (e *devEtcd) describeStorage() string {
	if e.temporary {
		return "data is lost on exit; use --data-dir DIR to keep it"
	}
	return "data is stored in " + e.dir
}

// ServeEtcd runs a temporary etcd on a free port, prints its address to out, and returns at the end of in.
func ServeEtcd(in io.Reader, out io.Writer) error {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return fmt.Errorf("find a free port: %w", err)
	}
	address := l.Addr().String()
	unpin, err := pinPort(l)
	_ = l.Close()
	if err != nil {
		return err
	}
	defer unpin()
	e, err := startEtcd(address, "")
	if err != nil {
		return err
	}
	defer e.close()
	fmt.Fprintln(out, address)
	_, _ = io.Copy(io.Discard, in)
	return nil
}
