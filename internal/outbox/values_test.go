//go:build integration

package outbox

import (
	"fmt"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/outbox/store"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
	"github.com/oncemq/oncemq/oncemqtest"
)

// shopWithEncoding is newShop for a database whose encoding is not UTF-8.
func shopWithEncoding(t *testing.T, encoding string) *shop {
	t.Parallel()
	url := pgtest.Database(t)
	admin := &shop{t: t, conn: pgtest.Connect(t, url)}
	database := admin.query(`SELECT current_database()::text`)
	admin.exec(`CREATE DATABASE "` + database + `_other" ENCODING '` + encoding + `' LOCALE 'C' TEMPLATE template0`)
	return shopAt(t, strings.Replace(url, "/"+database, "/"+database+"_other", 1))
}

// insertOdd inserts a row for each assignment, and applies that to it. A good row follows each.
func (s *shop) insertOdd(assignments []string) {
	for i, assignment := range assignments {
		s.pay(fmt.Sprint("a-odd", i), fmt.Sprint("a", i))
		s.exec(fmt.Sprintf(`UPDATE oncemq_outbox SET %s WHERE idempotency_key = 'a-odd%d'`, assignment, i))
	}
}

// report reads all that `oncemq outbox status` and the metrics do, and returns the failed rows.
func (r *stepper) report() (failed []store.FailedRow) {
	r.t.Helper()
	for _, topic := range must(r.cfg.Store.Status(r.t.Context(), TopicsMax))(r.t) {
		failed = append(failed, must(r.cfg.Store.FailedRows(r.t.Context(), topic.Topic, 100))(r.t)...)
	}
	return failed
}

func TestBytesThatAreNoTextFailOnlyTheirRow(t *testing.T) {
	for _, encoding := range []string{"SQL_ASCII", "WIN1252"} {
		t.Run(encoding, func(t *testing.T) {
			shop, site := shopWithEncoding(t, encoding), newSite(t)
			const bad = `E'x\x81'`
			shop.insertOdd([]string{
				"topic = " + bad, "idempotency_key = " + bad, "key = " + bad, "value = " + bad,
				"headers = jsonb_build_object(" + bad + ", '')", "headers = jsonb_build_object('a', " + bad + ")",
				"outcome = 'conflict', detail = " + bad + ", value = " + bad,
			})

			relay := shop.relayTo(site)
			relay.report()
			relay.start()
			await(t, "all outcomes", func() bool { return relay.status().Pending == 0 })
			site.want("a0 a1 a2 a3 a4 a5 a6")

			// The poll has met these rows. Only a round meets this one.
			shop.exec(`INSERT INTO oncemq_outbox (topic, idempotency_key, key, value) VALUES ('payments', 'late', 'a', ` + bad + `), ('payments', 'a7', 'a', 'a7')`)
			await(t, "all outcomes", func() bool { return relay.status().Pending == 0 })
			site.want("a0 a1 a2 a3 a4 a5 a6 a7")

			named := 0
			for _, row := range relay.report() {
				if row.Outcome == "rejected" && strings.Contains(row.Detail, "the row with the id") && strings.Contains(row.Detail, "0x81") {
					named++
				}
			}
			if named != 7 {
				t.Errorf("%d rows are rejected for their bytes, want 7: %q", named, relay.report())
			}
		})
	}
}

// A trigger adds a bad row for each one that is rejected, so no read of all rows would ever succeed.
func TestStreamOfBadRowsStopsNoOther(t *testing.T) {
	for _, column := range []string{"topic", "value"} {
		t.Run(column, func(t *testing.T) {
			shop, site := shopWithEncoding(t, "SQL_ASCII"), newSite(t)
			shop.exec(`CREATE FUNCTION refill() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
					INSERT INTO oncemq_outbox (topic, idempotency_key, value) VALUES (NEW.topic, NEW.id, NEW.value); RETURN NEW; END $$;
				CREATE TRIGGER refill AFTER UPDATE ON oncemq_outbox FOR EACH ROW WHEN (NEW.outcome = 'rejected') EXECUTE FUNCTION refill()`)
			shop.insertOdd([]string{column + ` = E'\x81'`})

			shop.relayTo(site).start()
			await(t, "the good row", func() bool { return len(site.Records(payments)) == 1 })
		})
	}
}

func TestOddValuesStopNoOtherRow(t *testing.T) {
	shop, site := shopWithEncoding(t, "LATIN1"), newSite(t)
	var assignments []string
	for _, column := range []string{"created_at", "first_sent_at", "done_at"} {
		for _, value := range []string{"infinity", "-infinity", "0001-01-01", "294276-01-01", "4713-01-01 BC"} {
			assignments = append(assignments, column+" = '"+value+"'")
		}
	}
	assignments = append(assignments,
		`outcome = 'sent', done_at = NULL`, `outcome = 'sent', done_at = '-infinity'`, `outcome = 'sent', done_at = 'infinity'`,
		`outcome = 'unknown', detail = repeat('x', 1e6::int)`, `topic = repeat('x', 100000)`, `topic = ''`,
		`idempotency_key = ' '`, `idempotency_key = E'\n'`, `idempotency_key = repeat(chr(233), 1000)`, `key = repeat('x', 5e6::int)`,
		`headers = '{"": ""}'`, `headers = jsonb_build_object(repeat('x', 100000), '')`, `headers = '{"a": {}}'`,
		`headers = (SELECT jsonb_object_agg(n, '') FROM generate_series(1, 50000) AS n)`,
		`headers = '{"a": {"base64": "?"}}'`, `headers = '{"a": {"base64": 1}}'`, `headers = '{"a": {"base64": "", "b": ""}}'`,
	)

	// Only the first check goes by created_at.
	relay := shop.relayTo(site)
	shop.pay("a-odd")
	relay.drain()
	shop.insertOdd(assignments)

	relay.cfg.Keep = month
	relay.report()
	relay.start()
	await(t, "all outcomes", func() bool { return relay.status().Pending == 0 })

	sent := shop.query(`SELECT count(*)::text FROM oncemq_outbox WHERE outcome = 'sent' AND value NOT LIKE 'a-odd%'`)
	if sent != fmt.Sprint(len(assignments)) {
		t.Errorf("%s of %d good rows are sent; failed: %.200q", sent, len(assignments), relay.report())
	}
	if rejected := shop.query(`SELECT count(*)::text FROM oncemq_outbox WHERE detail LIKE 'the header "a" must be%'`); rejected != "4" {
		t.Errorf("%s rows are rejected for a header, want 4", rejected)
	}
	must(relay.resend(must(relay.db.Now(t.Context()))(t).Add(-2 * month)).Count(t.Context()))(t)
	relay.report()
}

// PostgreSQL's encode breaks a line after 76 characters.
func TestHeadersCanBeBinary(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	value := []byte(strings.Repeat("\x00\xff\x01", 40))
	shop.exec(`INSERT INTO oncemq_outbox (topic, idempotency_key, headers) VALUES ('payments', 'a',
		jsonb_build_object('id', jsonb_build_object('base64', encode($1, 'base64')), 'empty', '{"base64": ""}'::jsonb, 'text', 'AA=='))`, value)
	shop.relayTo(site).drain()

	want := []oncemqtest.Header{{Key: "empty", Value: []byte{}}, {Key: "id", Value: value}, {Key: "text", Value: []byte("AA==")}}
	if got := site.Records(payments)[0].Headers[:3]; !reflect.DeepEqual(got, want) {
		t.Errorf("headers = %q, want %q", got, want)
	}
}

func TestManualsRepeatableInsertIgnoresOnlyAnIdenticalRow(t *testing.T) {
	shop := newShop(t)
	manual := must(os.ReadFile("../../docs/outbox.md"))(t)
	insert := string(regexp.MustCompile(`INSERT INTO oncemq_outbox [^;]*WHERE NOT EXISTS[^;]*;`).Find(manual))

	shop.exec(insert)
	shop.exec(insert)
	shop.want("invoice-17=new")

	for _, change := range [][2]string{{"40.00", "41.00"}, {"'customer-7'", "'customer-8'"}, {"'customer-7'", "NULL"}} {
		_, err := shop.conn.Exec(t.Context(), strings.Replace(insert, change[0], change[1], 1))
		wantError(t, err, "violates unique constraint")
	}
}

func TestLockedRowHoldsUpOnlyItsRecordKey(t *testing.T) {
	for name, c := range map[string]struct {
		lock string
		mode sendMode
	}{
		"update":          {lock: `UPDATE oncemq_outbox SET detail = 'seen' WHERE %s`},
		"delete":          {lock: `DELETE FROM oncemq_outbox WHERE %s`},
		"shared lock":     {lock: `SELECT FROM oncemq_outbox WHERE %s FOR SHARE`},
		"after a failure": {lock: `SELECT FROM oncemq_outbox WHERE %s FOR UPDATE`, mode: probing},
	} {
		t.Run(name, func(t *testing.T) {
			shop, site := newShop(t), newSite(t)
			shop.exec(`INSERT INTO oncemq_outbox (topic, idempotency_key, value) SELECT 'payments', n, 'keyless' FROM generate_series(1, 300) AS n`)
			shop.pay("a1", "a2", "b1", "b2")
			shop.exec(`INSERT INTO oncemq_outbox (topic, idempotency_key, key, value) SELECT 'payments', -n, 'a', 'held' FROM generate_series(1, 300) AS n`)
			shop.pay("c1")
			shop.exec(`UPDATE oncemq_outbox SET first_sent_at = now() WHERE value = 'b1'`)
			shop.exec(`UPDATE oncemq_outbox SET value = repeat('x', 5e6::int) WHERE id = 1`)

			const locked = `(key IS NULL OR value IN ('a2', 'b1'))`
			holder := must(pgtest.Connect(t, shop.url).Begin(t.Context()))(t)
			must(holder.Exec(t.Context(), fmt.Sprintf(c.lock, locked)))(t)

			relay := shop.relayTo(site)
			if c.mode == probing {
				relay.worker.mode, relay.worker.rowsMax = probing, 1
			}
			await(t, "the other rows", func() bool { relay.drain(); return relay.status().Pending == 603 })
			site.want("a1 c1")

			succeed(t, holder.Rollback(t.Context()))
			await(t, "all outcomes", func() bool { relay.drain(); return relay.status().Pending == 0 })
			site.wantByKey(strings.Repeat("keyless ", 299) + "a1 a2 " + strings.Repeat("held ", 300) + "b1 b2 c1")
		})
	}
}

// The server counts the rows that it fetches, and Start and Mark each fetch a row once more.
func TestBusyKeysBacklogIsNotReadInEachRound(t *testing.T) {
	const rounds = 20
	shop, site := newShop(t), newSite(t)
	shop.exec(`INSERT INTO oncemq_outbox (topic, idempotency_key, key) SELECT 'payments', n, 'a' FROM generate_series(1, $1::int) AS n`, roundRowsMax-1)
	shop.acceptOrder()

	relay := shop.relayTo(site)
	p := relay.permit()
	for range rounds {
		relay.worker.fairness.pausedUntil = p.until
		must(relay.worker.round(t.Context(), p))(t)
	}

	relay.db.Close()
	const counts = ` FROM pg_stat_user_tables WHERE relname = 'oncemq_outbox'`
	await(t, "the counts", func() bool { return shop.query(`SELECT n_tup_upd::text`+counts) == fmt.Sprint(2*rounds*keyRowsMax) })

	var read int
	succeed(t, shop.conn.QueryRow(t.Context(), `SELECT idx_tup_fetch`+counts).Scan(&read))
	if read > roundRowsMax+5*rounds*keyRowsMax {
		t.Errorf("%d rounds of %d rows have read %d", rounds, keyRowsMax, read)
	}
}

func TestRowThatFitsNoRequestIsRejected(t *testing.T) {
	shop, site := newShop(t), newSite(t, "max.message.bytes=2147483647")
	shop.pay("a1", "a2", "a3")
	shop.exec(`UPDATE oncemq_outbox SET value = repeat('x', 101 << 20) WHERE value = 'a2'`)

	shop.relayTo(site).start()
	shop.await("a1=sent a2=rejected a3=sent")
}
