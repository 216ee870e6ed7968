// Package store has all SQL of the outbox, for PostgreSQL 14 and later.
//
// Each method is one transaction, which it sends in a single write and which needs no session
// state. So the methods work through PgBouncer, and no transaction waits for a process that is
// paused. For the same reason, no statement that changes rows returns a large result, whose reader
// could stall it.
//
// All times are those of the database's clock.
package store

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

const (
	// transactionTimeout limits a transaction, and resendTimeout one that may touch millions of
	// rows.
	transactionTimeout = 30 * time.Second
	resendTimeout      = time.Hour
)

// Store reads and changes one outbox table. It is safe for concurrent use.
type Store struct {
	db    *Database
	table Table
	names *strings.Replacer
	// hasPolicies means that the last Check has found row-level security, which allowed everything.
	hasPolicies atomic.Bool
}

// Database returns the database of the table.
func (s *Store) Database() *Database { return s.db }

// Table returns the Store's table.
func (s *Store) Table() Table { return s.table }

// settingsSQL makes a transaction independent of the database's defaults.
//
//   - A synchronous commit also makes all rows durable that the transaction has read.
//   - A short wait for locks keeps one blocked topic from using up the connections.
//   - A row security policy must fail the query instead of hiding rows.
//   - The statistics usually say that no row is pending. With a backlog, every plan but the scan of
//     a partial index would read all of it for each round. The cost of a disabled plan would start
//     JIT.
const settingsSQL = `SELECT
	set_config('synchronous_commit',
		CASE current_setting('synchronous_commit') WHEN 'remote_apply' THEN 'remote_apply' ELSE 'on' END, true),
	set_config('statement_timeout', $1, true), set_config('lock_timeout', '2s', true),
	set_config('row_security', 'off', true),
	set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', 'off', true),
	set_config('jit', 'off', true),
	set_config('bytea_output', 'hex', true), set_config('datestyle', 'ISO', true)`

// transaction collects statements, which commit then runs.
type transaction struct {
	db      *Database
	names   *strings.Replacer // nil unless a Store has begun the transaction
	timeout time.Duration
	batch   pgx.Batch
}

func (db *Database) begin(timeout time.Duration) *transaction {
	tx := &transaction{db: db, timeout: timeout}
	tx.batch.Queue("BEGIN ISOLATION LEVEL READ COMMITTED")
	tx.batch.Queue(settingsSQL, strconv.FormatInt(timeout.Milliseconds(), 10))
	return tx
}

func (s *Store) begin(timeout time.Duration) *transaction {
	tx := s.db.begin(timeout)
	tx.names = s.names

	// A policy can change at any time, so each transaction looks at them again.
	if s.hasPolicies.Load() {
		tx.add(`SELECT set_config('row_security', (` + policiesAllowAllSQL + `)::text, true)`)
	}
	return tx
}

// add appends a statement, which can use the placeholders of Table.replacer.
func (tx *transaction) add(sql string, arguments ...any) *pgx.QueuedQuery {
	return tx.batch.Queue(tx.names.Replace(sql), arguments...)
}

// addCounted appends a statement, and will add the number of its rows to count.
func (tx *transaction) addCounted(count *int64, sql string, arguments ...any) {
	tx.add(sql, arguments...).Exec(func(tag pgconn.CommandTag) error {
		*count += tag.RowsAffected()
		return nil
	})
}

// readOnlyTransaction is PostgreSQL's error code for a write on a replica.
const readOnlyTransaction = "25006"

// commit runs the statements. what names them in an error, after which they may have been
// committed.
func (tx *transaction) commit(ctx context.Context, what string) error {
	ctx, cancel := context.WithTimeout(ctx, tx.timeout)
	defer cancel()

	tx.batch.Queue("COMMIT")
	err := tx.db.pool.SendBatch(ctx, &tx.batch).Close()
	if err == nil {
		return nil
	}

	// After a failover of the database, new connections may reach the new primary.
	if rejected, ok := errors.AsType[*pgconn.PgError](err); ok && rejected.Code == readOnlyTransaction {
		tx.db.pool.Reset()
	}
	return fmt.Errorf("%s: %w", what, explainConnectError(err))
}

// scanOne returns a callback that scans a statement's only row into targets.
func scanOne(targets ...any) func(pgx.Row) error {
	return func(row pgx.Row) error { return row.Scan(targets...) }
}

// collect returns a callback that stores a statement's rows in list.
func collect[T any](list *[]T, scan pgx.RowToFunc[T]) func(pgx.Rows) error {
	return func(rows pgx.Rows) (err error) {
		*list, err = pgx.CollectRows(rows, scan)
		return err
	}
}
