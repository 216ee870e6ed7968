// Package outboxcmd implements `oncemq outbox`. Package outbox does the relaying, and its package
// store has the SQL.
package outboxcmd

import (
	"errors"
	"io"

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
users can see a command line. With PGHOST, PGDATABASE or PGSERVICE, --db is optional. With several hosts,
as in postgres://app@db1,db2/shop, a writable server is preferred. Beyond loopback, sslmode is verify-full
unless you set another.

"run" and "resend" need the ACLs Write, Read and DescribeConfigs on the topics.`,
	}
	return cmdutil.WithSubcommands(cmd, schemaCommand(), runCommand(), statusCommand(), resendCommand())
}

func schemaCommand() *cobra.Command {
	var name string
	var upgrade, repairIDs bool
	cmd := &cobra.Command{
		Use:   "schema",
		Short: "Print the SQL that creates, upgrades or repairs the outbox's tables",
		Long: `Print the SQL that creates the outbox table, and a small table for the relay's state. Add it to the
application's migrations. The relay never changes the schema.

The SQL of --upgrade and --repair-ids must run as the owner of the tables. Relays may keep running.`,
		Example: `  oncemq outbox schema | psql --single-transaction -v ON_ERROR_STOP=1 -f - postgres://app@db/shop
  oncemq outbox schema --table billing.outbox > migrations/0042_outbox.sql
  oncemq outbox schema --upgrade > migrations/0057_outbox_upgrade.sql`,
		Args: cmdutil.NoArguments,
	}
	flags := cmd.Flags()
	flags.StringVar(&name, "table", store.DefaultTable, tableUsage)
	flags.BoolVar(&upgrade, "upgrade", false, "print the SQL that upgrades tables of schema version 1")
	flags.BoolVar(&repairIDs, "repair-ids", false, "print the SQL that corrects the sequence of the IDs, and numbers the pending rows by created_at")
	_ = cmd.RegisterFlagCompletionFunc("table", cobra.NoFileCompletions)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		table, err := cmdutil.ParseFlag("--table", name, store.ParseTable)
		if err != nil {
			return err
		}

		sql := table.Schema()
		switch {
		case upgrade && repairIDs:
			return errors.New("--upgrade and --repair-ids cannot be combined")
		case upgrade:
			sql = table.Upgrade()
		case repairIDs:
			sql = table.RepairIDs()
		}

		_, err = io.WriteString(cmdutil.EnvOf(cmd).Out, sql)
		return cmdutil.Failed(err)
	}
	return cmd
}
