// Command ledger copies each account's payments into PostgreSQL exactly once, even if a process is frozen in the middle
// of a write. It shows how to use an epoch as a fencing token.
//
// Start etcd (or drm dev), name a database in PGHOST, PGDATABASE and so on, and run the last line in several terminals:
//
//	psql -f examples/ledger/schema.sql
//	echo 100 >> acme.txt
//	drm put account/acme '{"path": "acme.txt"}'
//	go run ./examples/ledger
//
// An append-only file, with one amount on each line, stands in for the API of a bank.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/drm-cluster/drm"
)

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	// A process that freezes inside a transaction keeps its locks, and blocks the next holder until this timeout.
	db, err := pgxpool.New(ctx, "idle_in_transaction_session_timeout=10s")
	if err != nil {
		return err
	}
	defer db.Close()
	node, err := drm.Open(ctx, drm.Options{})
	if err != nil {
		return err
	}
	defer node.Close()
	node.Handle("account", drm.Typed(ledger{db}.copyPayments))
	return node.Run(ctx)
}

type ledger struct{ db *pgxpool.Pool }

type spec struct {
	Path string `json:"path"`
}

// takeOver stores the epoch unless a higher one is there, and only then reads the cursor.
const takeOver = `
	INSERT INTO cursors (account, epoch) VALUES ($1, $2)
	ON CONFLICT (account) DO UPDATE SET epoch = $2 WHERE cursors.epoch <= $2
	RETURNING position`

// addPayments moves the cursor and inserts the rows, or does neither if another epoch has taken over.
const addPayments = `
	WITH held AS (
		UPDATE cursors SET position = $3 WHERE account = $1 AND epoch = $2 RETURNING account
	)
	INSERT INTO payments (account, amount) SELECT account, unnest($4::bigint[]) FROM held`

const addToBalance = `
	INSERT INTO balances (account, total) SELECT $1, sum(amount) FROM unnest($2::bigint[]) AS amount
	ON CONFLICT (account) DO UPDATE SET total = balances.total + excluded.total`

// copyPayments runs in exactly one process for each resource of the kind "account".
func (l ledger) copyPayments(ctx context.Context, r *drm.Resource, account spec) error {
	var position int // the number of lines that are done
	err := l.db.QueryRow(ctx, takeOver, r.ID, r.Epoch).Scan(&position)
	if errors.Is(err, pgx.ErrNoRows) {
		return fmt.Errorf("the table cursors has an epoch above %d; if etcd is new, reset the epochs", r.Epoch)
	} else if err != nil {
		return err
	}
	for {
		amounts, err := readAmounts(account.Path, position)
		if err != nil {
			return err
		}
		if len(amounts) > 0 {
			position += len(amounts)
			if err := l.store(ctx, r, position, amounts); err != nil {
				return err // the outcome may be unknown, so the next run reads the cursor again
			}
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return nil
		}
	}
}

// store commits the amounts that end at position. addPayments comes first, and locks the cursor's row. So no holder
// can take over before the transaction has ended, and the statements that follow need no check of their own.
func (l ledger) store(ctx context.Context, r *drm.Resource, position int, amounts []int64) error {
	return pgx.BeginFunc(ctx, l.db, func(tx pgx.Tx) error {
		added, err := tx.Exec(ctx, addPayments, r.ID, r.Epoch, position, amounts)
		if err != nil {
			return err
		}
		if added.RowsAffected() == 0 {
			return drm.ErrFenced
		}
		_, err = tx.Exec(ctx, addToBalance, r.ID, amounts)
		return err
	})
}

// readAmounts returns the amounts on the file's complete lines, except for the first skip lines.
func readAmounts(path string, skip int) (amounts []int64, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	lines := strings.Split(string(text), "\n")
	for i := skip; i < len(lines)-1; i++ {
		amount, err := strconv.ParseInt(strings.TrimSpace(lines[i]), 10, 64)
		if err != nil {
			return nil, fmt.Errorf("%s, line %d: %w", path, i+1, err)
		}
		amounts = append(amounts, amount)
	}
	return amounts, nil
}
