package store

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Database is a pool of connections, which the Stores of its tables share. It is safe for concurrent
// use.
type Database struct{ pool *pgxpool.Pool }

// Open returns a Database that has not connected yet, and that the caller must close. url is a
// PostgreSQL connection string, which the PG* variables complete. No error quotes it.
func Open(url string) (*Database, error) {
	pool, err := openPool(url)
	if err != nil {
		return nil, err
	}
	return &Database{pool: pool}, nil
}

// Close closes the connections.
func (db *Database) Close() { db.pool.Close() }

// Store returns the Store of a table, which need not exist yet.
func (db *Database) Store(table Table) *Store {
	return &Store{db: db, table: table, names: table.replacer()}
}

// FoundTable is an outbox table in the database's catalog.
type FoundTable struct {
	Table        // with its schema
	visible bool // the search path leads to it
}

// Is reports whether a user's name of a table means this one.
func (f FoundTable) Is(table Table) bool {
	return table == f.Table || f.visible && table == Table{name: f.name}
}

// Shortest returns the table without its schema if the search path leads to it.
func (f FoundTable) Shortest() Table {
	if f.visible {
		return Table{name: f.name}
	}
	return f.Table
}

// Tables returns up to limit outbox tables of any schema version, also those that the user may not
// read. It knows them by their comment, or by the default name, because a copy of a table lacks the
// comment. The error can be a SetupError.
func (db *Database) Tables(ctx context.Context, limit int) (tables []FoundTable, err error) {
	scan := func(row pgx.CollectableRow) (f FoundTable, err error) {
		err = row.Scan(&f.schema, &f.name, &f.visible)
		return f, err
	}

	tx := db.begin(transactionTimeout)
	tx.batch.Queue(`SELECT nspname, relname, pg_table_is_visible(pg_class.oid)
		FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
		WHERE relkind IN ('r', 'p') AND relpersistence <> 't' AND pg_class.oid = ANY (ARRAY (
			SELECT oid FROM pg_class WHERE relname = $1
			UNION ALL
			SELECT objoid FROM pg_description WHERE classoid = 'pg_class'::regclass AND objsubid = 0 AND starts_with(description, $2)))
		ORDER BY nspname, relname LIMIT $3`, DefaultTable, versionPrefix, limit).Query(collect(&tables, scan))
	err = tx.commit(ctx, "look for outbox tables")
	return tables, classify(err)
}
