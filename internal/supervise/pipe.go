//go:build unix

package supervise

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync/atomic"
	"syscall"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// guardLine is a cluster.Guarded as it goes from the worker to its supervisor: a line of JSON.
type guardLine struct {
	Of       int             `json:"of,omitempty"` // which of the worker's nodes
	Term     cluster.TermID  `json:"term"`
	Named    int             `json:"named"`
	Live     []cluster.Span  `json:"live"`
	Deadline cluster.Instant `json:"deadline"` // CLOCK_BOOTTIME, which all processes of a machine share
	Renewed  cluster.Instant `json:"renewed,omitempty"`
	Node     string          `json:"node,omitempty"`
}

// Pipe is the worker's end of the pipe, of which each of its nodes has one of its own.
type Pipe struct {
	conn        syscall.RawConn
	channel     int
	lastChannel *atomic.Int32 // the highest number that Next has given out
}

// OpenPipe takes the pipe that the supervisor left open under fd.
func OpenPipe(fd int) (*Pipe, error) {
	if err := syscall.SetNonblock(fd, true); err != nil {
		return nil, fmt.Errorf("open pipe to the supervisor: %w", err)
	}
	syscall.CloseOnExec(fd)
	conn, err := os.NewFile(uintptr(fd), "guard").SyscallConn()
	if err != nil {
		return nil, fmt.Errorf("open pipe to the supervisor: %w", err)
	}
	return &Pipe{conn: conn, lastChannel: new(atomic.Int32)}, nil
}

// Next returns a separate channel on the same pipe, for one more node or term of locks.
func (w *Pipe) Next() *Pipe { return &Pipe{w.conn, int(w.lastChannel.Add(1)), w.lastChannel} }

// Tell sends what the supervisor must know. It never blocks, and a line that the pipe has no room for is left out:
// the pipe is full only when the supervisor has been stopped for minutes, and the next renewal says it all again.
// A line is shorter than PIPE_BUF, so it is written whole or not at all, whoever else writes.
func (w *Pipe) Tell(g cluster.Guarded) {
	line, _ := json.Marshal(guardLine{w.channel, g.Term, g.Named, g.Live, g.Deadline, g.Renewed, g.Node})
	line = append(line, '\n')
	_ = w.conn.Write(func(fd uintptr) bool {
		_, _ = syscall.Write(int(fd), line)
		return true // whatever came of it: don't wait for room
	})
}

// configLine is a part of how a node reaches etcd, in order. It may be long, and nobody else's line may come between.
type configLine struct {
	Of    int    `json:"of,omitempty"`
	Reach []byte `json:"reach"`
	More  bool   `json:"more,omitempty"`
}

// configChunkBytes is how much of it goes into a line, which is to be shorter than PIPE_BUF in base64.
const configChunkBytes = 2400

// Reach tells the supervisor how to reach etcd. It goes by the pipe, since anybody on the machine may read arguments,
// and what the worker starts would inherit variables. Unlike Tell it waits for room.
func (w *Pipe) Reach(r Reach) error {
	text, err := json.Marshal(r)
	for err == nil && len(text) > 0 {
		part := text[:min(len(text), configChunkBytes)]
		text = text[len(part):]
		var line []byte
		if line, err = json.Marshal(configLine{w.channel, part, len(text) > 0}); err != nil {
			break
		}
		line = append(line, '\n')
		var failed error
		err = w.conn.Write(func(fd uintptr) bool {
			_, failed = syscall.Write(int(fd), line)
			return !errors.Is(failed, syscall.EAGAIN)
		})
		err = errors.Join(err, failed)
	}
	if err != nil {
		return fmt.Errorf("tell the supervisor how etcd is reached: %w", err)
	}
	return nil
}

// guardReader is the supervisor's end. It has no goroutine: who has been stopped for a while must read all that
// has come before judging, and so it is read when it is needed.
type guardReader struct {
	conn      syscall.RawConn
	partial   []byte // the beginning of a line
	nodes     map[int]*nodeState
	hasReport bool // the worker has said something
}

// nodeState is what the worker has said of one of its nodes.
type nodeState struct {
	cluster.Guarded
	etcdConfig     []byte // as far as it has come
	configComplete bool   // all of it has
}

// newGuardPipe returns the supervisor's end, and the worker's end to be passed on.
func newGuardPipe() (*guardReader, *os.File, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, nil, fmt.Errorf("open pipe to the worker: %w", err)
	}
	conn, err := r.SyscallConn()
	if err != nil {
		return nil, nil, fmt.Errorf("open pipe to the worker: %w", err)
	}
	return &guardReader{conn: conn, nodes: map[int]*nodeState{}}, w, nil
}

// readLatest reads all that has come and returns what the worker said last of each node. A line that can't be read changes
// nothing: the deadline heard before it stands, and passes.
func (r *guardReader) readLatest() map[int]*nodeState {
	buf := make([]byte, 4096)
	for {
		n := 0
		err := r.conn.Read(func(fd uintptr) bool {
			n, _ = syscall.Read(int(fd), buf)
			return true // nothing there: don't wait
		})
		if err != nil || n <= 0 {
			return r.nodes
		}
		r.consume(buf[:n])
	}
}

func (r *guardReader) consume(text []byte) {
	r.partial = append(r.partial, text...)
	for {
		line, rest, ok := bytes.Cut(r.partial, []byte("\n"))
		if !ok {
			return
		}
		r.partial = rest
		r.handleLine(line)
	}
}

func (r *guardReader) handleLine(line []byte) {
	var g guardLine
	var chunk configLine
	if json.Unmarshal(line, &g) != nil || json.Unmarshal(line, &chunk) != nil {
		return
	}
	node := r.nodes[g.Of]
	if node == nil {
		node = &nodeState{}
		r.nodes[g.Of] = node
	}
	r.hasReport = true
	if chunk.Reach != nil {
		node.etcdConfig, node.configComplete = append(node.etcdConfig, chunk.Reach...), !chunk.More
		return
	}
	node.Guarded = cluster.Guarded{Term: g.Term, Named: g.Named, Live: g.Live, Deadline: g.Deadline, Renewed: g.Renewed, Node: g.Node}
}

// Reach is how a worker reaches etcd, in a form that its supervisor can use: what a lease.Config says that can be
// written down.
type Reach struct {
	Endpoints                             []string
	Prefix                                string
	CACert, Cert, Key, ServerName         string
	InsecureSkipVerify, InsecureTransport bool
	User, Password                        string
	// Of a program that has its TLS configuration in memory: PEM.
	Roots, Chain, Secret []byte
}

// NewGuard sends the supervisor how cfg reaches etcd, and returns a new cluster.Config.Guard. roots are as for ReachOf.
func (w *Pipe) NewGuard(cfg lease.Config, roots []*x509.Certificate, log *slog.Logger) func(cluster.Guarded) {
	channel := w.Next()
	reach, err := ReachOf(cfg, roots)
	if err == nil {
		err = channel.Reach(reach)
	}
	if err != nil {
		log.Warn("a crash will cost the others the TTL: the supervisor can't reach etcd as this program does", "err", err)
	}
	return channel.Tell
}

// ReachOf returns how a configuration reaches etcd. roots are the authorities that have signed the members'
// certificates, where the configuration has its own in memory: a pool of them can't be read.
func ReachOf(c lease.Config, roots []*x509.Certificate) (Reach, error) {
	r := Reach{
		Endpoints: c.Endpoints, Prefix: c.Prefix, CACert: c.CACert, Cert: c.Cert, Key: c.Key, ServerName: c.ServerName,
		InsecureSkipVerify: c.InsecureSkipVerify, InsecureTransport: c.InsecureTransport, User: c.User, Password: c.Password,
	}
	if len(c.DialOptions) > 0 {
		return r, errors.New("it is reached with dial options, which can't be written down")
	}
	if c.TLS == nil {
		return r, nil
	}
	r.ServerName, r.InsecureSkipVerify = c.TLS.ServerName, c.TLS.InsecureSkipVerify
	for _, root := range roots {
		r.Roots = append(r.Roots, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Raw})...)
	}
	if c.TLS.GetClientCertificate != nil || len(c.TLS.Certificates) > 1 {
		return r, errors.New("its client certificate is chosen by a function")
	}
	for _, pair := range c.TLS.Certificates {
		secret, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
		if err != nil {
			return r, fmt.Errorf("the key of its client certificate can't be written down: %w", err)
		}
		r.Secret = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})
		for _, der := range pair.Certificate {
			r.Chain = append(r.Chain, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
		}
	}
	return r, nil
}

// leaseConfig is the configuration that reaches etcd so.
func (r Reach) leaseConfig() (lease.Config, error) {
	c := lease.Config{
		Endpoints: r.Endpoints, Prefix: r.Prefix, CACert: r.CACert, Cert: r.Cert, Key: r.Key, ServerName: r.ServerName,
		InsecureSkipVerify: r.InsecureSkipVerify, InsecureTransport: r.InsecureTransport, User: r.User, Password: r.Password,
	}
	if r.Roots == nil && r.Chain == nil {
		return c, nil
	}
	c.TLS = &tls.Config{ServerName: r.ServerName, InsecureSkipVerify: r.InsecureSkipVerify, MinVersion: tls.VersionTLS12}
	if r.Roots != nil {
		c.TLS.RootCAs = x509.NewCertPool()
		c.TLS.RootCAs.AppendCertsFromPEM(r.Roots)
	}
	if r.Chain != nil {
		pair, err := tls.X509KeyPair(r.Chain, r.Secret)
		if err != nil {
			return c, fmt.Errorf("read client certificate: %w", err)
		}
		c.TLS.Certificates = []tls.Certificate{pair}
	}
	return c, nil
}

// A lifeline is a pipe whose writing end only the starting process holds and never writes to: it ends when that
// process does, however it ends, and so no process that drm starts outlives it for long.

// OpenLifeline returns a channel that is closed once the process that left the pipe open under fd is gone; without a
// pipe (fd 0) it never is. release must be called.
func OpenLifeline(fd int) (gone <-chan struct{}, release func(), err error) {
	if fd == 0 {
		return nil, func() {}, nil
	}
	if err := syscall.SetNonblock(fd, true); err != nil {
		return nil, nil, fmt.Errorf("open lifeline: %w", err)
	}
	syscall.CloseOnExec(fd)
	pipe, ended, joined := os.NewFile(uintptr(fd), "lifeline"), make(chan struct{}), make(chan struct{})
	go func() {
		defer close(joined)
		if _, err := io.Copy(io.Discard, pipe); err == nil {
			close(ended)
		}
	}()
	release = func() {
		_ = pipe.Close() // wakes the reader, which then closes nothing
		<-joined
	}
	return ended, release, nil
}
