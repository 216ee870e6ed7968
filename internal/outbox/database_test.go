//go:build integration

package outbox

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/oncemq/oncemq/internal/outbox/store"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
)

// setDefault changes a setting for new connections to the database.
func (s *shop) setDefault(assignment string) {
	s.t.Helper()
	s.exec(`ALTER DATABASE "` + s.query(`SELECT current_database()::text`) + `" SET ` + assignment)
}

func isLockTimeout(err error) bool {
	rejected, ok := errors.AsType[*pgconn.PgError](err)
	return ok && rejected.Code == "55P03"
}

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// The replica that takes over gives the ID of a1 to b1, while the relay has an acknowledgment for
// a1.
func TestFailoverOfTheDatabaseReusesAnID(t *testing.T) {
	t.Parallel()
	primary := pgtest.New(t, pgtest.Options{})
	shop, site := shopAt(t, primary.Database(t)), newSite(t)
	shop.pay("z1")
	relay := shop.relayTo(site)
	relay.drain()

	replica := must(primary.Backup(t.Context()))(t)
	shop.pay("a1")
	relay.afterSend = func(rows []store.Row) {
		relay.afterSend = nil
		succeed(t, primary.Kill())
		succeed(t, replica.Restart(t.Context()))

		shop.conn = pgtest.Connect(t, shop.url)
		shop.exec(`SELECT setval(pg_get_serial_sequence('oncemq_outbox', 'id'), $1, false)`, int64(rows[0].ID))
		shop.pay("b1")
		await(t, "new connections", func() bool { return relay.cfg.Store.Check(t.Context()) == nil })
	}
	if err := relay.round(); !errors.Is(err, store.ErrChanged) {
		t.Fatalf("round = %v, want ErrChanged", err)
	}
	shop.want("z1=sent b1=new")

	relay.drain()
	site.want("z1 a1 b1")
}

// The server writes an asynchronous commit only after 10 s, so a crash would take it.
func TestSentRowSurvivesACrashOfAnAsynchronousDatabase(t *testing.T) {
	t.Parallel()
	server := pgtest.New(t, pgtest.Options{Settings: map[string]string{"synchronous_commit": "off", "wal_writer_delay": "10s"}})
	shop, site := shopAt(t, server.Database(t)), newSite(t)
	shop.pay("z1")
	relay := shop.relayTo(site)
	relay.drain()
	p := relay.permit()
	shop.exec(`CHECKPOINT`)

	shop.pay("a1")
	relay.afterSend = once(func() { succeed(t, server.Kill()) })
	_, err := relay.worker.round(t.Context(), p)
	wantError(t, err, "store the outcomes")

	succeed(t, server.Restart(t.Context()))
	shop.conn = pgtest.Connect(t, shop.url)
	shop.want("z1=sent a1=started")
}

func TestTwoRelaysWorkThroughPgBouncer(t *testing.T) {
	t.Parallel()
	server := pgtest.New(t, pgtest.Options{})
	database := must(server.CreateDatabase(t.Context()))(t)
	shop, site := shopAt(t, server.URL(database)), newSite(t)
	shop.url = must(server.StartBouncer(t.Context()))(t).URL(database)

	first := shop.relayTo(site)
	stopFirst := first.start()
	shop.pay("a1", "a2")
	shop.await("a1=sent a2=sent")

	second := shop.relayTo(site)
	second.start()
	stopFirst()
	if relay := second.status().Relay; relay == first.cfg.Name {
		t.Errorf("the stopped relay %s still has the lease", relay)
	}
	shop.pay("a3")
	shop.await("a1=sent a2=sent a3=sent")
	site.want("a1 a2 a3")
}

func TestOneTopicDoesNotHoldUpAnother(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	site.create("locked")
	shop.exec(`INSERT INTO oncemq_outbox (topic, idempotency_key) VALUES ('missing', 'm1'), ('not a name', 'n1'), ('locked', 'l1')`)

	operator := must(pgtest.Connect(t, shop.url).Begin(t.Context()))(t)
	must(operator.Exec(t.Context(), `SELECT FROM oncemq_outbox WHERE topic = 'locked' FOR UPDATE`))(t)

	relay := shop.relayTo(site)
	relay.start()
	await(t, "two faults", func() bool { return shop.query(`SELECT count(fault)::text FROM oncemq_outbox_topics`) == "2" })
	shop.pay("a1")
	shop.await("m1=new n1=new l1=new a1=sent")

	// A topic that was never sent to is forgotten with its last row.
	succeed(t, operator.Rollback(t.Context()))
	site.create("missing")
	shop.exec(`DELETE FROM oncemq_outbox WHERE topic = 'not a name'`)
	shop.await("m1=sent l1=sent a1=sent")
	await(t, "three topics without faults", func() bool {
		return shop.query(`SELECT concat(topic, fault) FROM oncemq_outbox_topics ORDER BY topic`) == "locked missing payments"
	})
}

func TestDefaultsOfTheDatabaseChangeNoRecord(t *testing.T) {
	shop, site := shopWithEncoding(t, "LATIN1"), newSite(t)
	for _, setting := range []string{"bytea_output = escape", "datestyle = German", "default_transaction_isolation = serializable"} {
		shop.setDefault(setting)
	}
	shop.exec(`INSERT INTO oncemq_outbox (topic, idempotency_key, value, value_bytes) VALUES ('payments', 'a', chr(233), NULL), ('payments', 'b', NULL, '\x5c41')`)

	relay := shop.relayTo(site)
	relay.drain()
	site.want(`é \A`)
	must(relay.db.Now(t.Context()))(t)
}

// The statistics are taken before the backlog arrives, or never. The server counts the index
// entries and the rows that the relay reads.
func TestRoundReadsNeitherTheHistoryNorTheBacklog(t *testing.T) {
	const history, backlog = 30_000, 30_000
	for name, statistics := range map[string][2]string{"none": {}, "stale": {"ANALYZE"}, "current": {"", "ANALYZE"}} {
		t.Run(name, func(t *testing.T) {
			shop, site := newShop(t), newSite(t)
			shop.exec(`ALTER TABLE oncemq_outbox SET (autovacuum_enabled = off)`)
			shop.exec(`INSERT INTO oncemq_outbox (topic, idempotency_key, outcome, done_at)
				SELECT 'other', n, 'sent', now() FROM generate_series(1, $1::int) AS n`, history)
			shop.exec(statistics[0] + ";")
			shop.exec(`INSERT INTO oncemq_outbox (topic, idempotency_key, key) SELECT 'payments', n, n FROM generate_series(1, $1::int) AS n`, backlog)
			shop.exec(statistics[1] + ";")
			shop.acceptOrder()

			relay := shop.relayTo(site)
			relay.worker.rowsMax = chunkRowsMax
			must(relay.cfg.Store.ActiveTopics(t.Context(), TopicsMax))(t)
			succeed(t, relay.round())

			// A connection reports its counts when it ends.
			relay.db.Close()
			await(t, "the counts", func() bool {
				return shop.query(`SELECT n_tup_upd::text FROM pg_stat_user_tables WHERE relname = 'oncemq_outbox'`) == fmt.Sprint(2*chunkRowsMax)
			})

			var read int
			succeed(t, shop.conn.QueryRow(t.Context(), `SELECT seq_tup_read + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE relid = t.relid)
				FROM pg_stat_user_tables AS t WHERE relname = 'oncemq_outbox'`).Scan(&read))
			if read < chunkRowsMax || read > 5*chunkRowsMax {
				t.Errorf("a round of %d rows has read %d", chunkRowsMax, read)
			}
		})
	}
}

func TestSchemaRejectsRowsThatCannotBeRecords(t *testing.T) {
	shop := newShop(t)
	shop.pay("a1")

	for _, values := range []string{
		`'a1', NULL, NULL, NULL`, `'', NULL, NULL, NULL`, `repeat('k', 1025), NULL, NULL, NULL`, `'b', 'text', 'bytes', NULL`,
		`'b', NULL, NULL, '[]'`, `'b', NULL, NULL, '"a"'`, `'b', NULL, NULL, '{"a": 1}'`, `'b', NULL, NULL, '{"a": null}'`, `'b', NULL, NULL, '{"a": ["b"]}'`,
	} {
		_, err := shop.conn.Exec(t.Context(), `INSERT INTO oncemq_outbox (topic, idempotency_key, value, value_bytes, headers) VALUES ('payments', `+values+`)`)
		wantError(t, err, "violates")
	}
}

// The other names sort before payments, so their rows would fill the result of each poll.
func TestInvalidTopicsAtTheLimitDoNotStopAKnownOne(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	shop.pay("a1")
	shop.relayTo(site).drain()
	shop.expireLeases()
	shop.exec(`INSERT INTO oncemq_outbox_topics (topic) SELECT 'customer ' || n FROM generate_series(1, $1::int) AS n`, TopicsMax)

	relay := shop.relayTo(site)
	known := newWorker(relay.Relay, payments)
	relay.workers[payments] = known

	ctx, cancel := context.WithCancel(t.Context())
	defer relay.running.Wait()
	defer cancel()
	wantError(t, relay.serveKnownTopics(ctx, ctx), "limit of 1000 topics")

	if len(known.woken) != 1 || relay.status().ClusterID == "" {
		t.Error("the known topic was not woken")
	}
}
