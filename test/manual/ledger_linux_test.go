//go:build e2e

package manual

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/postgrestest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// ledger is examples/ledger with its database, and the file of the account acme.
type ledger struct {
	*program
	db       *pgx.Conn
	payments *os.File
}

func newLedger(t *testing.T) *ledger {
	l := &ledger{program: buildProgram(t, "ledger"), payments: createAppendFile(t)}
	schema, err := os.ReadFile("../../examples/ledger/schema.sql")
	if err != nil {
		t.Fatal(err)
	}
	if l.db, err = pgx.Connect(t.Context(), postgrestest.Start(t)); err != nil {
		t.Fatal(err)
	}
	l.execute(string(schema))
	l.putAccount()
	return l
}

func (l *ledger) execute(sql string) {
	if _, err := l.db.Exec(l.t.Context(), sql); err != nil {
		l.t.Fatal(err)
	}
}

func (l *ledger) putAccount() {
	if err := l.client.Put(l.t.Context(), "account", "acme", map[string]string{"path": l.payments.Name()}); err != nil {
		l.t.Fatal(err)
	}
}

func (l *ledger) address() string { return l.db.PgConn().Conn().RemoteAddr().String() }

// startAt starts a process that reaches the database at address.
func (l *ledger) startAt(address string) (kill func()) {
	host, port, _ := net.SplitHostPort(address)
	l.env = []string{"PGHOST=" + host, "PGPORT=" + port, "PGUSER=" + l.db.Config().User, "PGDATABASE=postgres", "PGSSLMODE=disable"}
	return l.start()
}

// await waits until a query returns want.
func (l *ledger) await(query, want string) {
	l.t.Helper()
	wait.UntilState(l.t, want+" from "+query, func() (bool, string) {
		var got string
		err := l.db.QueryRow(l.t.Context(), query).Scan(&got)
		return got == want, fmt.Sprint(got, " ", err)
	})
}

// awaitBooks waits until the payments, by size, and the balance read like "100 10 = 110".
func (l *ledger) awaitBooks(want string) {
	l.t.Helper()
	l.await(`SELECT string_agg(amount::text, ' ' ORDER BY amount DESC) || ' = ' || (SELECT total FROM balances) FROM payments`, want)
}

// delayCommit forwards one connection to the database, and keeps its first COMMIT back. It then sends a function that
// passes the COMMIT on. The connection outlives its client, as that of a frozen process would.
func (l *ledger) delayCommit() (address string, delayed <-chan func()) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		l.t.Fatal(err)
	}
	server, err := net.Dial("tcp", l.address())
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { _, _ = listener.Close(), server.Close() })
	commits := make(chan func(), 1)
	go func() {
		client, err := listener.Accept()
		if err != nil {
			return
		}
		go func() { _, _ = io.Copy(client, server); _ = client.Close() }()
		for buffer := make([]byte, 4096); ; {
			n, err := client.Read(buffer)
			send := func() { _, _ = server.Write(buffer[:n]) }
			if err != nil {
				return
			} else if bytes.Contains(buffer[:n], []byte("commit")) {
				commits <- send
				return
			}
			send()
		}
	}()
	return listener.Addr().String(), commits
}

// The holder stops just before its COMMIT. That arrives while the next holder takes over, or never.
func TestLedgerTakesOverFromAFrozenTransaction(t *testing.T) {
	t.Parallel()
	for name, commitArrives := range map[string]bool{"late commit": true, "no commit": false} {
		t.Run(name, func(t *testing.T) {
			l := newLedger(t)
			fmt.Fprintln(l.payments, 100)
			kill := l.startAt(l.address())
			l.awaitBooks("100 = 100")
			kill()
			fmt.Fprintln(l.payments, 10)
			proxy, delayed := l.delayCommit()
			kill = l.startAt(proxy)
			commit := receive(t, delayed, "the holder sent no COMMIT")
			kill()
			fmt.Fprintln(l.payments, 1)
			l.startAt(l.address())
			if commitArrives {
				l.await(`SELECT count(*)::text FROM pg_locks WHERE NOT granted`, "1")
				commit()
			}
			l.awaitBooks("100 10 1 = 111")
		})
	}
}

// A second etcd provides a holder that runs beside one with a higher epoch, and then a new cluster with lower epochs.
func TestLedgerRejectsLowerEpochs(t *testing.T) {
	low := newLedger(t)
	fmt.Fprintln(low.payments, 100)
	killLow := low.startAt(low.address())
	low.awaitBooks("100 = 100")

	high := &ledger{program: low.withNewEtcd(), db: low.db, payments: low.payments}
	const revisions = 100 // more than the other etcd reaches
	etcd := etcdtest.Client(t, []string{high.etcd})
	for range revisions {
		if _, err := etcd.Put(t.Context(), "/other", ""); err != nil {
			t.Fatal(err)
		}
	}
	high.putAccount()
	killHigh := high.startAt(high.address())
	high.await(fmt.Sprintf(`SELECT (epoch > %d)::text FROM cursors`, revisions), "true")
	fmt.Fprintln(low.payments, 10)
	wait.UntilState(t, "the refusal of the lower epoch", func() (bool, string) {
		status, err := low.client.Get(t.Context(), "account", "acme")
		return strings.Contains(status.Reason, "reset the epochs"), fmt.Sprint(status, err)
	})
	high.awaitBooks("100 10 = 110")

	killLow()
	killHigh()
	page, err := os.ReadFile("../../docs/library.md")
	if err != nil {
		t.Fatal(err)
	}
	low.execute(regexp.MustCompile("UPDATE cursors SET epoch[^`]*").FindString(string(page)))
	fmt.Fprintln(low.payments, 1)
	low.startAt(low.address())
	low.awaitBooks("100 10 1 = 111")
}
