package outboxcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/outbox"
	"github.com/oncemq/oncemq/internal/outbox/store"
)

const tableUsage = "the outbox table, `[SCHEMA.]NAME`, without quotes; case matters"

// databaseFlags are --db, --table and --all-tables.
type databaseFlags struct {
	url       string
	names     []string
	allTables bool
}

// add adds the flags. defaultTable is empty if the default is all tables.
func (f *databaseFlags) add(cmd *cobra.Command, defaultTable string) {
	flags := cmd.Flags()
	flags.StringVar(&f.url, "db", "", "connect to the PostgreSQL database at `URL`")
	flags.StringArrayVar(&f.names, "table", nil, tableUsage+"; may be repeated")
	flags.BoolVar(&f.allTables, "all-tables", defaultTable == "", "use the outbox tables of all schemas in the database")
	if defaultTable != "" {
		flags.Lookup("table").DefValue = strconv.Quote(defaultTable)
	}

	_ = cmd.RegisterFlagCompletionFunc("db", cobra.NoFileCompletions)
	_ = cmd.RegisterFlagCompletionFunc("table", cobra.NoFileCompletions)
}

// database is a database, and the tables that the command line selects in it.
type database struct {
	*store.Database
	tables []store.Table // nil for all
}

// open returns a database that has not connected yet. Its errors are usage errors.
func (f *databaseFlags) open(cmd *cobra.Command) (db database, err error) {
	isSet := func(variable string) bool { return os.Getenv(variable) != "" }
	if f.url == "" && !slices.ContainsFunc([]string{"PGHOST", "PGHOSTADDR", "PGDATABASE", "PGSERVICE"}, isSet) {
		return db, errors.New("--db is required, unless PGHOST, PGDATABASE or PGSERVICE is set")
	}

	names := f.names
	switch {
	case names != nil && f.allTables && cmd.Flags().Changed("all-tables"):
		return db, errors.New("--table and --all-tables cannot be combined")
	case len(names) > outbox.TablesMax:
		return db, fmt.Errorf("--table: at most %d tables are allowed", outbox.TablesMax)
	case names == nil && !f.allTables:
		names = []string{store.DefaultTable}
	}

	for _, name := range names {
		table, err := cmdutil.ParseFlag("--table", name, store.ParseTable)
		if err != nil {
			return db, err
		}
		if !slices.Contains(db.tables, table) {
			db.tables = append(db.tables, table)
		}
	}

	if db.Database, err = store.Open(f.url); err != nil {
		return db, fmt.Errorf("--db: %w", err)
	}
	return db, nil
}

// stores returns those of the selected tables, which are not checked yet. A database without any
// outbox gets the default table, whose check says how to create it.
func (db database) stores(ctx context.Context, env cmdutil.Env) (list []*store.Store, _ error) {
	defer env.Reporter().Watch(cmdutil.Waiting("the database"))()

	// This also finds a database that cannot be used at all, which is no fault of one table.
	found, err := db.Tables(ctx, outbox.TablesMax+1)
	if err != nil {
		return nil, err
	}

	tables := db.tables
	if tables == nil {
		for _, f := range found {
			tables = append(tables, f.Shortest())
		}
	}
	if len(tables) > outbox.TablesMax {
		return nil, fmt.Errorf("the database has more than %d outbox tables: name some with --table", outbox.TablesMax)
	}
	if tables == nil {
		table, _ := store.ParseTable(store.DefaultTable) // a valid name
		tables = append(tables, table)
	}

	for _, table := range tables {
		list = append(list, db.Store(table))
	}
	return list, nil
}
