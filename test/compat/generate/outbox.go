package main

import (
	"fmt"
	"os/exec"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/oncemq/oncemq/internal/testutil/pgtest"
	"github.com/oncemq/oncemq/test/compat"
)

// fillOutbox leaves a database with sent rows, a pending row that the topic has, and pending rows that
// no relay has tried.
func (w *workload) fillOutbox() error {
	server, err := pgtest.Start(w.ctx, pgtest.Options{})
	if err != nil {
		return err
	}
	defer server.Close()
	url := server.URL("postgres")
	db, err := pgx.Connect(w.ctx, url)
	if err != nil {
		return err
	}
	defer db.Close(w.ctx)

	schema, err := exec.CommandContext(w.ctx, w.binary, "outbox", "schema").Output()
	if err != nil {
		return err
	}
	w.execSQL(db, string(schema))

	w.run("topic", "create", compat.OutboxTopic, "--idempotency-keys", "--config", anyLaterTime)

	outbox := &w.manifest.Version5.Outbox
	outbox.Stored = 3
	w.insertRows(db, outbox.Stored)
	w.runUntil([]string{"outbox", "run", "--db", url}, func() error {
		var sent int64
		err := db.QueryRow(w.ctx, "SELECT count(*) FROM oncemq_outbox WHERE outcome = 'sent'").Scan(&sent)
		if err == nil && sent < outbox.Stored {
			return errNotYet
		}
		return err
	})
	w.execSQL(db, "UPDATE oncemq_outbox SET outcome = NULL, done_at = NULL WHERE id = $1", outbox.Stored)
	w.insertRows(db, 2)

	if w.err != nil {
		return w.err
	}
	return w.noteDump(url)
}

func (w *workload) insertRows(db *pgx.Conn, n int64) {
	outbox := &w.manifest.Version5.Outbox
	for range n {
		value := fmt.Sprint("transfer ", len(outbox.Values)+1)
		outbox.Values = append(outbox.Values, value)
		w.execSQL(db, `INSERT INTO oncemq_outbox (topic, idempotency_key, key, value, headers)
			VALUES ($1, $2, 'customer-7', $2, '{"source": "till"}')`, compat.OutboxTopic, value)
	}
}

func (w *workload) execSQL(db *pgx.Conn, sql string, arguments ...any) {
	w.do("change the database", func() error {
		_, err := db.Exec(w.ctx, sql, arguments...)
		return err
	})
}

// noteDump leaves out pg_dump's settings too, because an older server rejects those that it lacks.
func (w *workload) noteDump(url string) error {
	program, err := pgtest.Program("pg_dump")
	if err != nil {
		return err
	}
	dump, err := exec.CommandContext(w.ctx, program, "--inserts", "--no-owner", url).Output()
	if err != nil {
		return fmt.Errorf("pg_dump: %w", err)
	}

	outbox := &w.manifest.Version5.Outbox
	for line := range strings.SplitSeq(string(dump), "\n") {
		isSetting := strings.HasPrefix(line, "SET ") || strings.Contains(line, "set_config(")
		if line != "" && line[0] != '-' && line[0] != '\\' && !isSetting {
			outbox.Dump = append(outbox.Dump, line)
		}
	}
	return nil
}
