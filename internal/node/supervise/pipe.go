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

// reportLine is the JSON encoding of a cluster.LeaseReport on the pipe from worker to supervisor.
type reportLine struct {
	Of       int             `json:"of,omitempty"` // channel number: which of the worker's nodes
	Term     cluster.TermID  `json:"term"`
	Named    int             `json:"named"`
	Live     []cluster.Span  `json:"live"`
	Deadline cluster.Instant `json:"deadline"` // CLOCK_BOOTTIME, which all processes of a machine share
	Renewed  cluster.Instant `json:"renewed,omitempty"`
	Node     string          `json:"node,omitempty"`
}

// Pipe is one channel on the worker's end of the report pipe. Each of the worker's nodes has its own channel.
type Pipe struct {
	conn        syscall.RawConn
	channel     int
	lastChannel *atomic.Int32 // highest channel number in use, shared by all channels
}

// OpenPipe opens the report pipe that the worker has inherited as descriptor fd.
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

// NewChannel returns a new channel on the same pipe, for another node or another term of locks.
func (p *Pipe) NewChannel() *Pipe { return &Pipe{p.conn, int(p.lastChannel.Add(1)), p.lastChannel} }

// Report sends a node's leases and trust deadline to the supervisor. It never blocks, and drops the report if the pipe
// is full. That happens only if the supervisor has been stopped for minutes, and the next renewal sends a complete
// report again. A line is shorter than PIPE_BUF, so it is written atomically.
func (p *Pipe) Report(report cluster.LeaseReport) {
	line, _ := json.Marshal(reportLine{p.channel, report.Term, report.Named, report.Live, report.Deadline, report.Renewed, report.Node})
	line = append(line, '\n')
	_ = p.conn.Write(func(fd uintptr) bool {
		_, _ = syscall.Write(int(fd), line)
		return true // don't wait for room, even if the write failed
	})
}

// configLine is one chunk of a node's encoded etcd configuration. The whole may exceed PIPE_BUF, and could then be
// interleaved with other writers' lines.
type configLine struct {
	Of     int    `json:"of,omitempty"`
	Config []byte `json:"reach"`
	More   bool   `json:"more,omitempty"`
}

// configChunkBytes is the size of a chunk. Encoded in base64, its line must be shorter than PIPE_BUF.
const configChunkBytes = 2400

// SendConfig sends a node's etcd configuration to the supervisor, and blocks while the pipe is full. It uses the pipe
// because all local users can read arguments, and the worker's children would inherit environment variables.
func (p *Pipe) SendConfig(r EtcdConfig) error {
	text, err := json.Marshal(r)
	for err == nil && len(text) > 0 {
		part := text[:min(len(text), configChunkBytes)]
		text = text[len(part):]
		var line []byte
		if line, err = json.Marshal(configLine{p.channel, part, len(text) > 0}); err != nil {
			break
		}
		line = append(line, '\n')
		var failed error
		err = p.conn.Write(func(fd uintptr) bool {
			_, failed = syscall.Write(int(fd), line)
			return !errors.Is(failed, syscall.EAGAIN)
		})
		err = errors.Join(err, failed)
	}
	if err != nil {
		return fmt.Errorf("send the etcd configuration to the supervisor: %w", err)
	}
	return nil
}

// reportReader is the supervisor's end of the report pipe. It reads on demand and has no goroutine, so that a
// supervisor that was suspended sees all pending reports before it checks a deadline.
type reportReader struct {
	conn      syscall.RawConn
	partial   []byte // start of an incomplete line
	nodes     map[int]*nodeState
	hasReport bool // the worker has sent at least one line
}

// nodeState is the worker's latest report about one of its nodes.
type nodeState struct {
	cluster.LeaseReport
	etcdConfig     []byte // the chunks received so far
	configComplete bool   // all chunks have been received
}

// newReportPipe creates the report pipe. It returns the supervisor's end, and the file for the worker to inherit.
func newReportPipe() (*reportReader, *os.File, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, nil, fmt.Errorf("open pipe to the worker: %w", err)
	}
	conn, err := r.SyscallConn()
	if err != nil {
		return nil, nil, fmt.Errorf("open pipe to the worker: %w", err)
	}
	return &reportReader{conn: conn, nodes: map[int]*nodeState{}}, w, nil
}

// readLatest reads all pending lines without blocking, and returns the state of each node by channel. It ignores an
// invalid line, so the previous deadline stays in force and eventually expires.
func (r *reportReader) readLatest() map[int]*nodeState {
	buf := make([]byte, 4096)
	for {
		n := 0
		err := r.conn.Read(func(fd uintptr) bool {
			n, _ = syscall.Read(int(fd), buf)
			return true // don't wait for data
		})
		if err != nil || n <= 0 {
			return r.nodes
		}
		r.consume(buf[:n])
	}
}

// consume appends text to the buffer and handles each complete line.
func (r *reportReader) consume(text []byte) {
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

// handleLine applies a reportLine or configLine to the state of its node.
func (r *reportReader) handleLine(line []byte) {
	var g reportLine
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
	if chunk.Config != nil {
		node.etcdConfig, node.configComplete = append(node.etcdConfig, chunk.Config...), !chunk.More
		return
	}
	node.LeaseReport = cluster.LeaseReport{Term: g.Term, Named: g.Named, Live: g.Live, Deadline: g.Deadline, Renewed: g.Renewed, Node: g.Node}
}

// EtcdConfig is the serializable part of a lease.Config. A worker sends it to its supervisor, which then connects to
// etcd in the same way.
type EtcdConfig struct {
	Endpoints                             []string
	Prefix                                string
	CACert, Cert, Key, ServerName         string
	InsecureSkipVerify, InsecureTransport bool
	User, Password                        string
	// The CA certificates, client certificate chain and client key of an in-memory TLS configuration, in PEM.
	Roots, Chain, Secret []byte
}

// NewLeaseReporter sends cfg to the supervisor on a new channel, and returns a cluster.Config.ReportLeases that reports
// on that channel. roots is passed to NewEtcdConfig.
func (p *Pipe) NewLeaseReporter(cfg lease.Config, roots []*x509.Certificate, log *slog.Logger) func(cluster.LeaseReport) {
	channel := p.NewChannel()
	reach, err := NewEtcdConfig(cfg, roots)
	if err == nil {
		err = channel.SendConfig(reach)
	}
	if err != nil {
		log.Warn("failover after a crash will wait for the TTL: the supervisor can't use this program's etcd configuration", "err", err)
	}
	return channel.Report
}

// NewEtcdConfig converts c for the supervisor, or returns an error if c cannot be serialized. If c has an in-memory TLS
// configuration, roots must list its CA certificates, because an x509.CertPool cannot be enumerated.
func NewEtcdConfig(c lease.Config, roots []*x509.Certificate) (EtcdConfig, error) {
	r := EtcdConfig{
		Endpoints: c.Endpoints, Prefix: c.Prefix, CACert: c.CACert, Cert: c.Cert, Key: c.Key, ServerName: c.ServerName,
		InsecureSkipVerify: c.InsecureSkipVerify, InsecureTransport: c.InsecureTransport, User: c.User, Password: c.Password,
	}
	if len(c.DialOptions) > 0 {
		return r, errors.New("dial options can't be passed to another process")
	}
	if c.TLS == nil {
		return r, nil
	}
	r.ServerName, r.InsecureSkipVerify = c.TLS.ServerName, c.TLS.InsecureSkipVerify
	for _, root := range roots {
		r.Roots = append(r.Roots, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Raw})...)
	}
	if c.TLS.GetClientCertificate != nil || len(c.TLS.Certificates) > 1 {
		return r, errors.New("the client certificate is chosen dynamically")
	}
	for _, pair := range c.TLS.Certificates {
		secret, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
		if err != nil {
			return r, fmt.Errorf("encode the client certificate's key: %w", err)
		}
		r.Secret = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})
		for _, der := range pair.Certificate {
			r.Chain = append(r.Chain, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
		}
	}
	return r, nil
}

// leaseConfig converts e back to a lease.Config.
func (e EtcdConfig) leaseConfig() (lease.Config, error) {
	c := lease.Config{
		Endpoints: e.Endpoints, Prefix: e.Prefix, CACert: e.CACert, Cert: e.Cert, Key: e.Key, ServerName: e.ServerName,
		InsecureSkipVerify: e.InsecureSkipVerify, InsecureTransport: e.InsecureTransport, User: e.User, Password: e.Password,
	}
	if e.Roots == nil && e.Chain == nil {
		return c, nil
	}
	c.TLS = &tls.Config{ServerName: e.ServerName, InsecureSkipVerify: e.InsecureSkipVerify, MinVersion: tls.VersionTLS12}
	if e.Roots != nil {
		c.TLS.RootCAs = x509.NewCertPool()
		c.TLS.RootCAs.AppendCertsFromPEM(e.Roots)
	}
	if e.Chain != nil {
		pair, err := tls.X509KeyPair(e.Chain, e.Secret)
		if err != nil {
			return c, fmt.Errorf("read client certificate: %w", err)
		}
		c.TLS.Certificates = []tls.Certificate{pair}
	}
	return c, nil
}

// A lifeline is a pipe whose write end only the parent process holds, and never writes to. The child reads EOF when the
// parent exits for any reason, so no process that drm starts outlives its parent for long.

// OpenLifeline returns a channel that is closed when the process that passed the lifeline as descriptor fd has exited.
// If fd is 0, there is no lifeline and the channel is nil. The caller must call release.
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
		_ = pipe.Close() // the reader gets an error, and leaves the channel open
		<-joined
	}
	return ended, release, nil
}
