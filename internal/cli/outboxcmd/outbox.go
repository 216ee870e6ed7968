// Package outboxcmd implements `oncemq outbox`. Package outbox does the relaying, and its package
// store has the SQL.
package outboxcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/outbox/store"
)

// Command returns `oncemq outbox`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "outbox",
		Short: "Send the rows of a PostgreSQL table to topics, once each",
		Long: `Send payments from an application that uses PostgreSQL 14 or later. The application inserts a row in its
own transaction, and needs no Kafka client:

  INSERT INTO oncemq_outbox (topic, idempotency_key, key, value)
  VALUES ('payments', 'invoice-17', 'customer-7', '{"amount": "40.00"}');

The relay stores each committed row once, and keeps the order of each record key. That holds across
crashes, and across the promotion of a standby. The topic needs "topic create --idempotency-keys".

--db takes a connection string, such as postgres://app@db/shop. PostgreSQL's variables and files complete
it, such as PGPASSWORD, PGPASSFILE, PGSSLMODE and PGSSLROOTCERT. Use those for the password, because other
users can see a command line. With PGHOST, PGDATABASE or PGSERVICE, --db is optional.

"run" and "resend" need the ACLs Write, Read and DescribeConfigs on the topics.`,
	}
	return cmdutil.WithSubcommands(cmd, schemaCommand(), runCommand(), statusCommand(), resendCommand())
}

func schemaCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "schema",
		Short: "Print the SQL that creates the outbox's tables",
		Long: `Print the SQL that creates the outbox table, and a small table for the relay's state. Add it to the
application's migrations. The relay never changes the schema.`,
		Example: `  oncemq outbox schema | psql --single-transaction -v ON_ERROR_STOP=1 -f - postgres://app@db/shop
  oncemq outbox schema --table billing.outbox > migrations/0042_outbox.sql`,
		Args: cmdutil.NoArguments,
	}
	var name string
	addTableFlag(cmd, &name)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		table, err := cmdutil.ParseFlag("--table", name, store.ParseTable)
		if err != nil {
			return err
		}

		_, err = io.WriteString(cmdutil.EnvOf(cmd).Out, table.Schema())
		return cmdutil.Failed(err)
	}
	return cmd
}

func addTableFlag(cmd *cobra.Command, name *string) {
	cmd.Flags().StringVar(name, "table", store.DefaultTable, "the outbox table, `[SCHEMA.]NAME`, without quotes; case matters")
	_ = cmd.RegisterFlagCompletionFunc("table", cobra.NoFileCompletions)
}

// databaseFlags are --db and --table.
type databaseFlags struct{ url, table string }

func (f *databaseFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.url, "db", "", "connect to the PostgreSQL database at `URL`")
	_ = cmd.RegisterFlagCompletionFunc("db", cobra.NoFileCompletions)
	addTableFlag(cmd, &f.table)
}

// open returns a store that has not connected yet. Its errors are usage errors.
func (f *databaseFlags) open() (*store.Store, error) {
	isSet := func(variable string) bool { return os.Getenv(variable) != "" }
	if f.url == "" && !slices.ContainsFunc([]string{"PGHOST", "PGDATABASE", "PGSERVICE"}, isSet) {
		return nil, errors.New("--db is required, unless PGHOST, PGDATABASE or PGSERVICE is set")
	}

	table, err := cmdutil.ParseFlag("--table", f.table, store.ParseTable)
	if err != nil {
		return nil, err
	}

	db, err := store.Open(f.url, table)
	if err != nil {
		return nil, fmt.Errorf("--db: %w", err)
	}
	return db, nil
}

// check is store.Check with a message on the terminal while it waits.
func check(ctx context.Context, env cmdutil.Env, db *store.Store) error {
	defer env.Reporter().Watch(cmdutil.Waiting("the database"))()
	return db.Check(ctx)
}
