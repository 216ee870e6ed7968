//go:build integration

package e2e

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

var outboxTopics = []string{"payments", "refunds"}

const (
	outboxWriterCount = 4
	outboxRecordKeys  = 4
)

// fate is what a writer knows about the end of a transaction.
type fate string

const (
	fateCommitted    fate = "committed"
	fateAsynchronous fate = "committed with synchronous_commit=off" // a crash may undo it
	fateRolledBack   fate = "rolled back"
	fateInterrupted  fate = "interrupted by a crash" // it may have been committed
)

// writtenRow is a row that a writer has tried to insert. The times are ticks of a counter that all
// writers share.
type writtenRow struct {
	name        string // its idempotency key and its value
	topic, key  string
	transaction int64
	fate        fate
	inserted    int64 // a time before the INSERT
	committed   int64 // a time after the COMMIT, or the largest time if none is known
}

// outboxWriters insert rows in transactions that overlap, so that IDs commit out of order.
type outboxWriters struct {
	url    string
	clock  atomic.Int64
	cancel context.CancelFunc
	done   sync.WaitGroup

	mu      sync.Mutex
	written []writtenRow
}

func startOutboxWriters(t *testing.T, url string) *outboxWriters {
	ctx, cancel := context.WithCancel(t.Context())
	w := &outboxWriters{url: url, cancel: cancel}
	for range outboxWriterCount {
		w.done.Go(func() {
			for ctx.Err() == nil {
				w.writeUntilError(ctx, t.Context())
				<-time.After(50 * time.Millisecond)
			}
		})
	}

	t.Cleanup(w.done.Wait)
	return w
}

// stop lets the open transactions end, and returns all rows.
func (w *outboxWriters) stop() []writtenRow {
	w.cancel()
	w.done.Wait()
	return w.written
}

// writeUntilError begins transactions until running ends. Only ctx interrupts one.
func (w *outboxWriters) writeUntilError(running, ctx context.Context) {
	conn, err := pgx.Connect(ctx, w.url)
	if err != nil {
		return
	}
	defer conn.Close(ctx)

	for running.Err() == nil {
		rows, end := w.transact(ctx, conn)
		committed := int64(math.MaxInt64)
		if end == fateCommitted || end == fateAsynchronous {
			committed = w.clock.Add(1)
		}

		w.mu.Lock()
		for _, row := range rows {
			row.fate = end
			row.committed = committed
			w.written = append(w.written, row)
		}
		w.mu.Unlock()

		if end == fateInterrupted {
			return
		}
	}
}

// transact runs one transaction with up to three rows.
func (w *outboxWriters) transact(ctx context.Context, conn *pgx.Conn) (rows []writtenRow, _ fate) {
	begin, end, result := "BEGIN", "COMMIT", fateCommitted
	switch rand.N(6) {
	case 0:
		end, result = "ROLLBACK", fateRolledBack
	case 1, 2:
		begin, result = "BEGIN; SET LOCAL synchronous_commit = off", fateAsynchronous
	}
	if _, err := conn.Exec(ctx, begin); err != nil {
		return nil, fateInterrupted
	}

	transaction := w.clock.Add(1)
	for i := range 1 + rand.N(3) {
		row := writtenRow{
			name:        fmt.Sprintf("%d.%d", transaction, i),
			topic:       outboxTopics[rand.N(len(outboxTopics))],
			key:         fmt.Sprint("customer-", rand.N(outboxRecordKeys)),
			transaction: transaction,
			inserted:    w.clock.Add(1),
		}
		rows = append(rows, row)

		const insert = `INSERT INTO oncemq_outbox (topic, idempotency_key, key, value) VALUES ($1, $2, $3, $2)`
		if _, err := conn.Exec(ctx, insert, row.topic, row.name, row.key); err != nil {
			return rows, fateInterrupted
		}
	}

	// The transaction stays open across some of the relay's polls.
	<-time.After(rand.N(100 * time.Millisecond))
	if _, err := conn.Exec(ctx, end); err != nil && result != fateRolledBack {
		return rows, fateInterrupted
	}
	return rows, result
}
