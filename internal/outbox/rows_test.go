//go:build integration

package outbox

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/outbox/store"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
	"github.com/oncemq/oncemq/oncemqtest"
)

func TestRecordsHaveTheBytesOfTheirRows(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	const json = `{"z": "a\\b \"c\" \u0000 é",  "a": 1.50}`
	shop.exec(`INSERT INTO oncemq_outbox (topic, idempotency_key, key, value, key_bytes, value_bytes, headers, created_at) VALUES
		('payments', $1, 'k\x41', $2, NULL, NULL, '{"trace": "a\\b", "z": ""}', '2001-01-01'),
		('payments', 'binary', NULL, NULL, '\x00ff5c', '\x5c0000', '{"Idempotency-Key": "binary"}', DEFAULT),
		('payments', 'empty', '', NULL, NULL, '', NULL, DEFAULT),
		('payments', 'null', NULL, NULL, NULL, NULL, NULL, DEFAULT)`, `"a,b} '\ NULL`, json)
	began := time.Now().Truncate(time.Millisecond)

	shop.relayTo(site).drain()
	shop.want(`"a,b} '\ NULL=sent binary=sent empty=sent null=sent`)

	header := func(name, value string) oncemqtest.Header { return oncemqtest.Header{Key: name, Value: []byte(value)} }
	id := func(key string) oncemqtest.Header { return header("idempotency-key", key) }
	want := []oncemqtest.Record{
		{Key: []byte(`k\x41`), Value: []byte(json), Headers: []oncemqtest.Header{header("trace", `a\b`), header("z", ""), id(`"a,b} '\ NULL`)}},
		{Key: []byte("\x00\xff\\"), Value: []byte("\\\x00\x00"), Headers: []oncemqtest.Header{id("binary")}},
		{Key: []byte{}, Value: []byte{}, Headers: []oncemqtest.Header{id("empty")}},
		{Headers: []oncemqtest.Header{id("null")}},
	}
	got := site.Records(payments)
	for i := range got {
		if got[i].Timestamp.Before(began) {
			t.Errorf("record %d has the timestamp %v, want the time of sending", i, got[i].Timestamp)
		}
		got[i].Offset, got[i].Timestamp = 0, time.Time{}
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("records = %#v\nwant %#v", got, want)
	}
}

// A cursor would skip a1, whose ID is lower than that of a row that has been sent.
func TestLongTransactionDelaysOnlyItsOwnRows(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	relay := shop.relayTo(site)

	slow := must(pgtest.Connect(t, shop.url).Begin(t.Context()))(t)
	must(slow.Exec(t.Context(), insertSQL, "a1"))(t)
	failed := must(pgtest.Connect(t, shop.url).Begin(t.Context()))(t)
	must(failed.Exec(t.Context(), insertSQL, "c1"))(t)
	shop.pay("b1")
	relay.drain()
	site.want("b1")

	if err := errors.Join(slow.Commit(t.Context()), failed.Rollback(t.Context())); err != nil {
		t.Fatal(err)
	}
	shop.pay("a2")
	relay.drain()
	site.want("b1 a1 a2")
	shop.want("a1=sent b1=sent a2=sent")
}

func TestBusyKeysDoNotStarveOthers(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	shop.exec(`INSERT INTO oncemq_outbox (topic, idempotency_key, key) SELECT 'payments', n, n / $1 FROM generate_series(0, 2 * $1::int - 1) AS n`, roundRowsMax+100)
	shop.pay("a1")

	relay := shop.relayTo(site)
	for range 4 {
		if err := relay.round(); err != nil {
			t.Fatal(err)
		}
	}

	// The fourth round has returned to the first key.
	want := fmt.Sprintf("0=%d 1=%d a=1", 2*keyRowsMax, keyRowsMax)
	if got := shop.query(`SELECT key || '=' || count(*) FROM oncemq_outbox WHERE outcome = 'sent' GROUP BY key ORDER BY key`); got != want {
		t.Errorf("sent rows by key: %s, want %s", got, want)
	}
}

func TestRowIsStartedAndNoTransactionIsOpenDuringItsSend(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	shop.pay("a1", "a2", "b1")

	relay := shop.relayTo(site)
	var waves []int
	relay.beforeSend = func(rows []store.Row) {
		waves = append(waves, len(rows))
		shop.want("a1=started a2=started b1=started")
		if open := shop.query(`SELECT query FROM pg_stat_activity
			WHERE datname = current_database() AND application_name = 'oncemq-outbox' AND xact_start IS NOT NULL AND state <> 'active'`); open != "" {
			t.Errorf("a transaction is open after %s", open)
		}
	}
	relay.drain()

	if fmt.Sprint(waves) != "[2 1]" {
		t.Errorf("rows in flight = %v, want one for each key", waves)
	}
}

// The first relay is paused after it has read its rows, and goes on when the second has sent later
// ones.
func TestPausedRelaySendsOnlyDuplicates(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	shop.pay("a1", "a2")

	paused, other := shop.relayTo(site), shop.relayTo(site)
	paused.beforeSend = once(func() {
		shop.exec(`UPDATE oncemq_outbox_topics SET lease_until = now() + interval '1 minute'`)
		if err := other.check(); err != nil || other.worker.permit.Load() != nil {
			t.Errorf("check = %v, want no permit while the other relay has the lease", err)
		}
		shop.expireLeases()
		shop.pay("a3")
		other.drain()
	})

	if err := paused.round(); !errors.Is(err, store.ErrChanged) {
		t.Errorf("round = %v, want ErrChanged", err)
	}
	site.want("a1 a2 a3")
	shop.want("a1=sent a2=sent a3=sent")
}

func TestRelayThatWakesAfterItsPermitWritesNothing(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	shop.pay("a1", "a2")

	relay := shop.relayTo(site)
	relay.afterSend = once(func() { relay.ahead.Store(int64(permitDuration + time.Second)) })
	wantError(t, relay.round(), "the time for sending these records has passed")
	site.want("a1")
	shop.want("a1=sent a2=started")

	relay.drain()
	site.want("a1 a2")
}

func TestRowBecomesUnknownBeforeTheTopicForgetsItsKey(t *testing.T) {
	shop, site := newShop(t), newSite(t, "dedup.window.ms=3600000")
	shop.pay("a1", "a2", "a3", "a4")
	shop.exec(`UPDATE oncemq_outbox SET created_at = '2001-01-01', first_sent_at = CASE WHEN id <> 3 THEN now() END`)
	shop.age(-time.Hour, "a4") // the clock was set back
	shop.age(55*time.Minute, "a1")
	shop.age(45*time.Minute, "a2")

	relay := shop.relayTo(site)
	relay.drain()
	shop.want("a1=unknown a2=sent a3=sent a4=unknown")
	site.want("a2 a3")

	if status := relay.status(); status.Unknown != 2 || relay.Counts()[Counter{payments, store.Unknown}] != 2 || relay.log.Count("rows need an operator") != 1 {
		t.Errorf("the row is not reported: %+v, %v\n%s", status, relay.Counts(), relay.log)
	}
}

// The topic's dedup.window.ms is still a day.
func TestRowsWaitAfterTheTopicHasForgottenItsKeys(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	shop.pay("a1")
	relay := shop.relayTo(site)
	relay.drain()

	shop.exec(`UPDATE oncemq_outbox SET outcome = NULL`)
	site.alter("dedup.header", "id")
	relay.wantFault("the topic remembers idempotency keys for only")
}

func TestOnlyTheFaultyRowsOfABatchFail(t *testing.T) {
	const conflict = `UPDATE oncemq_outbox SET value = 'other' WHERE idempotency_key = 'b1'`
	for name, c := range map[string]struct{ setting, change, outcome, detail string }{
		"dropped conflict":  {"dedup.conflict=drop", conflict, "conflict", "another record key or value"},
		"kept conflict":     {"dedup.conflict=dead-letter", conflict, "conflict", "another record key or value"},
		"rejected conflict": {"dedup.conflict=reject", conflict, "conflict", "another record key or value"},
		"no record key":     {"cleanup.policy=compact", `UPDATE oncemq_outbox SET key = NULL WHERE idempotency_key = 'b1'`, "rejected", "INVALID_RECORD"},
		"other key header":  {"dedup.conflict=drop", `UPDATE oncemq_outbox SET headers = '{"idempotency-key": "x"}' WHERE idempotency_key = 'b1'`, "rejected", "differs"},
		"too large":         {"max.message.bytes=2000", `UPDATE oncemq_outbox SET value = repeat('x', 20e6::int) WHERE idempotency_key = 'b1'`, "rejected", "max.message.bytes=2000"},
		"too large framed":  {"max.message.bytes=2000", `UPDATE oncemq_outbox SET value = repeat('x', 1990) WHERE idempotency_key = 'b1'`, "rejected", "MESSAGE_TOO_LARGE"},
	} {
		t.Run(name, func(t *testing.T) {
			shop, site := newShop(t), newSite(t, c.setting)
			records := "a1 a2 b2 c1 d1"
			if c.change == conflict {
				site.produce("b1", "first")
				records = "first " + records
			}
			shop.pay("a1", "b1", "c1", "d1", "a2", "b2")
			shop.exec(c.change)

			relay := shop.relayTo(site)
			await(t, "all outcomes", func() bool { relay.drain(); return relay.status().Pending == 0 })
			shop.want("a1=sent b1=" + c.outcome + " c1=sent d1=sent a2=sent b2=sent")
			site.wantByKey(records)

			if detail := shop.query(`SELECT detail FROM oncemq_outbox WHERE outcome <> 'sent'`); !strings.Contains(detail, c.detail) {
				t.Errorf("detail = %q, want %q", detail, c.detail)
			}
		})
	}
}

// countingCluster counts the senders, each of which opens its own connections.
type countingCluster struct {
	Cluster
	senders *int
}

func (c countingCluster) NewSender(topic Target) (Sender, error) {
	*c.senders++
	return c.Cluster.NewSender(topic)
}

func TestRejectedConflictsNeedNoNewConnections(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	for _, key := range []string{"a1", "b1", "b2"} {
		site.produce(key, "first")
	}
	shop.pay("a1", "b1", "c1", "a2", "b2", "b3")

	var senders int
	relay := shop.relayTo(site)
	relay.cfg.Cluster = countingCluster{Cluster: relay.cfg.Cluster, senders: &senders}
	relay.drain()

	shop.want("a1=conflict b1=conflict c1=sent a2=sent b2=conflict b3=sent")
	site.want("first first first c1 a2 b3")
	if senders != 1 {
		t.Errorf("the relay has opened %d senders, want 1", senders)
	}
}

func TestRowIsNotRejectedByAnOutdatedLimit(t *testing.T) {
	shop, site := newShop(t), newSite(t, "max.message.bytes=2000")
	shop.pay("a1")
	shop.exec(`UPDATE oncemq_outbox SET value = repeat('x', 3000)`)

	relay := shop.relayTo(site)
	outdated := relay.permit()
	site.alter("max.message.bytes", "4000")
	if _, err := relay.worker.round(t.Context(), outdated); !errors.Is(err, store.ErrChanged) {
		t.Errorf("round = %v, want ErrChanged", err)
	}

	relay.drain()
	shop.want("a1=sent")
}

func TestRetryAfterALostResponseStillFindsTheConflict(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	site.produce("b1", "first")
	shop.pay("a1", "b1")

	site.DropNextProduceResponse()
	shop.relayTo(site).drain()
	shop.want("a1=sent b1=conflict")
	site.want("first a1")

	if site.DroppedProduceResponses() != 1 {
		t.Error("no response was lost")
	}
}

// failingSender fails every row for a reason that is not the row's.
type failingSender struct{ Sender }

func (failingSender) Send(_ context.Context, rows []store.Row, _ time.Time) (deliveries []Delivery) {
	for range rows {
		deliveries = append(deliveries, Delivery{Err: errors.New("not enough replicas")})
	}
	return deliveries
}

func TestFailureOfTheTopicStartsNoFurtherRows(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	shop.pay("a1", "a2")

	relay := shop.relayTo(site)
	for _, name := range []string{"b1", "c1", "d1"} {
		if err := relay.worker.openSender(relay.permit().topic.Target); err != nil {
			t.Fatal(err)
		}
		relay.worker.sender = failingSender{relay.worker.sender}
		wantError(t, relay.round(), "not enough replicas")
		shop.pay(name)
	}
	shop.want("a1=started a2=started b1=new c1=new d1=new")

	relay.drain()
	shop.want("a1=sent a2=sent b1=sent c1=sent d1=sent")
}

// Each record key has a row in each of four chunks, and the second chunk has a row that fails its
// batch.
func TestFailureInAChunkStopsTheLaterOnes(t *testing.T) {
	shop, site := newShop(t), newSite(t, "cleanup.policy=compact")
	shop.exec(`INSERT INTO oncemq_outbox (topic, idempotency_key, key, value)
		SELECT 'payments', n, CASE WHEN n <> $1 THEN n % $1 END, n / $1 FROM generate_series(0, 4 * $1::int - 1) AS n`, chunkRowsMax)

	relay := shop.relayTo(site)
	succeed(t, relay.round())
	if got := shop.query(`SELECT DISTINCT concat(value, '=', outcome, first_sent_at IS NULL) FROM oncemq_outbox WHERE value <> '1' ORDER BY 1`); got != "0=sentf 2=f 3=t" {
		t.Errorf("chunks = %s, want the first sent, the third only started, and the fourth untouched", got)
	}

	relay.drain()
	byKey := make(map[string]string)
	for _, record := range site.Records(payments) {
		byKey[string(record.Key)] += string(record.Value)
	}
	for key, values := range byKey {
		if values != "0123" && (key != "0" || values != "023") {
			t.Errorf("key %s has the values %s", key, values)
		}
	}
	if status := relay.status(); len(byKey) != chunkRowsMax || status.Rejected != 1 {
		t.Errorf("the topic has %d keys, and the status is %+v", len(byKey), status)
	}
}

func TestRoundsAreLimitedInBytes(t *testing.T) {
	shop, site := newShop(t), newSite(t, "max.message.bytes=10000000")
	shop.pay("a1", "b1", "c1", "d1", "e1", "f1")
	shop.exec(`UPDATE oncemq_outbox SET value = repeat('x', CASE key WHEN 'd' THEN 9999000 ELSE 1500000 END)`)

	relay := shop.relayTo(site)
	var waves []int
	relay.beforeSend = func(rows []store.Row) { waves = append(waves, len(rows)) }
	relay.drain()

	shop.want("a1=sent b1=sent c1=sent d1=sent e1=sent f1=sent")
	if records := site.Records(payments); fmt.Sprint(waves) != "[2 1 1 2]" || len(records[3].Value) != 9999000 {
		t.Errorf("rows in each round = %v, and the large row has %d bytes", waves, len(records[3].Value))
	}
	if !relay.shared.memory.TryAcquire(relayBytesMax) {
		t.Error("the rounds have not released their memory")
	}
}

func TestRowsStayUntouchedUntilTheTopicIsSafe(t *testing.T) {
	shop, site := newShop(t), emptySite(t)
	shop.pay("a1")
	relay := shop.relayTo(site)
	relay.wantFault("the topic does not exist")

	site.CreateTopic(payments, 1)
	relay.wantFault("dedup.by=none")
	site.alter("dedup.by", "key")
	relay.wantFault("dedup.by=key")
	site.alter("dedup.scope", "partition")
	site.alter("dedup.by", "header")
	relay.wantFault("hold only in one partition")
	site.alter("dedup.scope", "topic")
	site.alter("dedup.window.min.ms", "60000")
	site.alter("dedup.window.ms", "120000")
	relay.wantFault("raise dedup.window.ms")
	shop.want("a1=new")

	site.alter("dedup.window.ms", "600000")
	relay.drain()
	site.want("a1")
	if status := relay.status(); status.Fault != "" {
		t.Errorf("status = %+v, want no fault", status)
	}
}

func TestCleanupDeletesOnlyOldSentRows(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	site.produce("b1", "first")
	shop.pay("a1", "b1", "c1")
	relay := shop.relayTo(site)
	relay.drain()
	shop.pay("d1")

	const keep = 7 * 24 * time.Hour
	shop.age(keep+time.Hour, "a1", "b1")
	shop.age(keep-time.Hour, "c1")

	// A restore may need any row, so none is deleted by default.
	relay.permit()
	shop.want("a1=sent b1=conflict c1=sent d1=new")
	relay.cfg.Keep = keep

	// The rows may be needed while it is unknown whether the topic has them.
	shop.expireLeases()
	misdirected := shop.relayTo(newSite(t))
	misdirected.cfg.Keep = keep
	misdirected.wantFault("the rows went to cluster")
	shop.want("a1=sent b1=conflict c1=sent d1=new")

	relay.permit()
	shop.want("b1=conflict c1=sent d1=new")
}
