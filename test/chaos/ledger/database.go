package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"

	"github.com/jackc/pgx/v5"

	"github.com/oncemq/oncemq/internal/testutil/pgtest"
)

// database opens a connection for each statement, because its server is killed between them.
type database struct {
	server *pgtest.Server
	url    string
}

// startServer starts a PostgreSQL server, whose last lines end up in NAME.log.
func (w *world) startServer(ctx context.Context, name string) (*pgtest.Server, error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()

	server, err := pgtest.Start(ctx, pgtest.Options{})
	if err != nil {
		return nil, err
	}
	w.closeServerAtEnd(server, name)
	return server, nil
}

func (w *world) closeServerAtEnd(server *pgtest.Server, name string) {
	w.CloseAtEnd(func() error {
		return errors.Join(os.WriteFile(w.Path(name+".log"), []byte(server.Log()), 0o644), server.Close())
	})
}

func (db *database) create(ctx context.Context, schema string) error {
	name, err := db.server.CreateDatabase(ctx)
	if err != nil {
		return err
	}
	db.url = db.server.URL(name)
	return db.exec(ctx, schema)
}

func (db *database) use(ctx context.Context, sql string, action func(context.Context, *pgx.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()

	conn, err := pgx.Connect(ctx, db.url)
	if err == nil {
		err = errors.Join(action(ctx, conn), conn.Close(ctx))
	}
	if err != nil {
		return fmt.Errorf("%.100s: %w", sql, err)
	}
	return nil
}

func (db *database) exec(ctx context.Context, sql string, args ...any) error {
	return db.use(ctx, sql, func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, sql, args...)
		return err
	})
}

func query[T any](ctx context.Context, db *database, scan pgx.RowToFunc[T], sql string, args ...any) (result []T, err error) {
	err = db.use(ctx, sql, func(ctx context.Context, conn *pgx.Conn) error {
		rows, _ := conn.Query(ctx, sql, args...) // the rows have the error
		result, err = pgx.CollectRows(rows, scan)
		return err
	})
	return result, err
}

// keys runs a query whose only column has idempotency keys.
func (db *database) keys(ctx context.Context, sql string, args ...any) (keySet, error) {
	list, err := query(ctx, db, pgx.RowTo[string], sql, args...)
	keys := keySet{}
	for _, key := range list {
		keys[key] = true
	}
	return keys, err
}

// awaitNone waits until the shop's database has no row for a query with one column of text.
func (w *world) awaitNone(ctx context.Context, what, sql string, args ...any) error {
	return w.Await(ctx, what, func(ctx context.Context) error {
		rows, err := query(ctx, &w.shopDB, pgx.RowTo[string], sql, args...)
		if len(rows) > 0 {
			return fmt.Errorf("%d rows are left, such as %s", len(rows), rows[0])
		}
		return err
	})
}

// keySet is a set of idempotency keys.
type keySet map[string]bool

func (s keySet) without(other keySet) keySet {
	rest := maps.Clone(s)
	maps.DeleteFunc(rest, func(key string, _ bool) bool { return other[key] })
	return rest
}

func (s keySet) and(other keySet) keySet { return s.without(s.without(other)) }
