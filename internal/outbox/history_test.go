//go:build integration

package outbox

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/outbox/store"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
	"github.com/oncemq/oncemq/oncemqtest"
)

const month = 31 * 24 * time.Hour

// client runs one of PostgreSQL's programs on the shop's database.
func (s *shop) client(name, input string, arguments ...string) string {
	s.t.Helper()
	cmd := exec.CommandContext(s.t.Context(), must(pgtest.Program(name))(s.t), append(arguments, "--dbname", s.url)...)
	cmd.Stdin = strings.NewReader(input)
	cmd.Stderr = s.t.Output()
	return string(must(cmd.Output())(s.t))
}

func (s *shop) psql(script string) {
	s.t.Helper()
	s.client("psql", script, "--no-psqlrc", "--single-transaction", "-v", "ON_ERROR_STOP=1", "-f", "-")
}

// dump returns a function that replaces the tables with new ones that have the present rows.
func (s *shop) dump() (restore func()) {
	script := s.client("pg_dump", "", "--clean")
	return func() { s.psql(script) }
}

// snapshot returns a function that puts the present rows back into the same tables, as the restore of
// a physical backup does.
func (s *shop) snapshot() (restore func()) {
	script := s.client("pg_dump", "", "--data-only")
	return func() { s.psql("TRUNCATE oncemq_outbox, oncemq_outbox_topics;" + script) }
}

// letPass makes all times in the database older. The topic's keys do not age with them.
func (s *shop) letPass(d time.Duration) {
	s.exec(`UPDATE oncemq_outbox SET created_at = created_at - $1::interval, first_sent_at = first_sent_at - $1::interval,
		done_at = done_at - $1::interval`, d)
	s.exec(`UPDATE oncemq_outbox_topics SET confirmed_at = confirmed_at - $1::interval, lease_until = lease_until - $1::interval`, d)
}

// snapshot returns a function that returns the site to a copy of its present disk.
func (s *site) snapshot() (restore func()) {
	dirs := must(s.brokers.Admin.Admin.DescribeBrokerLogDirs(s.t.Context(), 1, kadm.TopicsSet{payments: {0: {}}}))(s.t)
	data, saved := dirs.Sorted()[0].Dir, s.t.TempDir()
	if !strings.HasSuffix(data, "/node1") {
		s.t.Fatalf("%q is not the node's data directory", data)
	}

	s.Stop(1)
	succeed(s.t, os.CopyFS(saved, os.DirFS(data)))
	s.restart()

	return func() {
		s.Stop(1)
		succeed(s.t, errors.Join(os.RemoveAll(data), os.CopyFS(data, os.DirFS(saved))))
		s.restart()
	}
}

// restart returns once the client has replaced its broken connections.
func (s *site) restart() {
	s.Restart(1)
	await(s.t, "a response", func() bool {
		_, err := s.brokers.Promotion(s.t.Context(), payments)
		return err == nil
	})
}

// resend does what `oncemq outbox resend` does, and returns the plan.
func (r *stepper) resend(since time.Time) Resend {
	r.t.Helper()
	plan := must(PlanResend(r.t.Context(), r.cfg.Store, r.cfg.Cluster, payments, since, r.cfg.Now))(r.t)
	_, _, err := plan.Run(r.t.Context())
	succeed(r.t, err)
	return plan
}

func TestRestoredDatabaseSendsNoRowAfterItsWindow(t *testing.T) {
	for name, c := range map[string]struct {
		backUp func(*shop) func()
		// early means that no relay had run before the backup.
		early bool
		age   time.Duration
		want  string
	}{
		"old dump":               {backUp: (*shop).dump, age: month, want: "a1=sent a2=unknown a4=sent"},
		"old physical backup":    {backUp: (*shop).snapshot, age: month, want: "a1=sent a2=unknown a4=sent"},
		"dump before all relays": {backUp: (*shop).dump, early: true, age: month, want: "a1=unknown a2=unknown a4=sent"},
		"dump within the window": {backUp: (*shop).dump, age: month / 2, want: "a1=sent a2=sent a4=sent"},
	} {
		t.Run(name, func(t *testing.T) {
			shop, site := newShop(t), newSite(t)
			relay := shop.relayTo(site)
			shop.pay("a1")
			if !c.early {
				relay.drain()
			}
			shop.pay("a2")
			restore := c.backUp(shop)
			shop.pay("a3")
			relay.drain()

			// The relay keeps running, and has a permit from before the restore.
			p := relay.permit()
			restore()
			shop.letPass(c.age)
			shop.pay("a4")
			if _, err := relay.worker.round(t.Context(), p); !errors.Is(err, store.ErrChanged) {
				t.Fatalf("round = %v, want ErrChanged", err)
			}

			relay.drain()
			shop.want(c.want)
			site.want("a1 a2 a3 a4")

			// A later resend must go by the first attempt, which the database had forgotten.
			if age := shop.query(`SELECT (first_sent_at < now() - interval '15 days')::text FROM oncemq_outbox WHERE value = 'a2'`); age != "true" {
				t.Error("the row counts as first sent after the restore")
			}
		})
	}
}

func TestOldRowsAreSentUnlessTheTopicMayHaveThem(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	relay := shop.relayTo(site)
	shop.pay("a1")
	relay.drain()

	// Nobody has written to the topic while the relay was stopped.
	shop.pay("a2")
	shop.letPass(month)
	relay.drain()

	// The relay has seen the topic just before another producer wrote to it.
	shop.pay("a3")
	shop.exec(`UPDATE oncemq_outbox SET created_at = '2001-01-01'`)
	site.produce("other", "other")
	relay.drain()
	site.want("a1 a2 other a3")
}

func TestTopicThatReturnsToASnapshotWaitsForAResend(t *testing.T) {
	for name, others := range map[string][]string{"no other records": nil, "as many others": {"x", "y"}, "more others": {"x", "y", "z"}} {
		t.Run(name, func(t *testing.T) {
			shop, site := newShop(t), newSite(t)
			relay := shop.relayTo(site)
			shop.pay("a1")
			relay.drain()
			restore := site.snapshot()

			// No check sees these rows, as when the relay is lost together with the cluster.
			shop.pay("a2", "a3")
			relay.drain()
			restore()
			for _, other := range others {
				site.produce(other, other)
			}

			shop.pay("a4")
			shop.expireLeases()
			relay = shop.relayTo(site)
			relay.wantFault("partition 0 has lost records")

			// The fault outlasts its evidence.
			shop.exec(`UPDATE oncemq_outbox_topics SET last_records = NULL`)
			relay.wantFault("partition 0 has lost records")
			if !relay.status().NeedsResend {
				t.Error("the status does not ask for a resend")
			}

			late := must(PlanResend(t.Context(), relay.cfg.Store, site.brokers, payments, time.Now().Add(time.Minute), time.Now))(t)
			if early := relay.resend(time.Now().Add(-time.Hour)); late.Lacking != "a3" || early.Lacking != "" {
				t.Errorf("a late resend leaves out %q and an early one %q, want a3 and nothing", late.Lacking, early.Lacking)
			}
			relay.drain()
			site.want("a1 " + strings.Join(others, " ") + " a2 a3 a4")
		})
	}
}

// The loss comes between two checks, and the new records would take the place of the lost ones in
// the database.
func TestWorkerDoesNotCoverUpALoss(t *testing.T) {
	for name, c := range map[string]struct {
		others []string
		// resent means that the lost record is known only from a duplicate.
		resent bool
	}{"lower offsets": {}, "higher offsets": {others: []string{"x", "y"}}, "after a resend": {resent: true}} {
		t.Run(name, func(t *testing.T) {
			shop, site := newShop(t), newSite(t)
			restore := site.snapshot()
			relay := shop.relayTo(site)
			shop.pay("a1")
			p := relay.permit()
			must(relay.worker.round(t.Context(), p))(t)
			if c.resent {
				relay.resend(time.Now().Add(-time.Hour))
				relay.drain()
				p = relay.permit()
			}

			restore()
			relay.ahead.Store(int64(lossTimeMin))
			for _, other := range c.others {
				site.produce(other, other)
			}
			shop.pay("b1", "c1", "d1")
			_, err := relay.worker.round(t.Context(), p)
			wantError(t, err, "partition 0 ")
			relay.wantFault("has lost records")
		})
	}
}

func TestPromotionDoesNotEndALoss(t *testing.T) {
	shop, first, second := newShop(t), newSite(t), emptySite(t)
	restore := first.snapshot()
	shop.pay("a1")
	shop.relayTo(first).drain()

	restore()
	shop.letPass(month)
	shop.relayTo(first).wantFault("has lost records")

	startCopier(t, first, second).promote(mirror.Promotion{Force: true})
	shop.relayTo(second).wantFault("promoted from one that had lost records")
}

func TestBusyTopicWithOtherProducersNeedsFewLookups(t *testing.T) {
	var c chain
	c.continueFrom(store.State{})

	now := time.Unix(1e9, 0)
	for offset := int64(0); offset < 100; offset += 2 {
		c.add(0, link{Record: store.Record{Offset: offset}, sent: now}, now)
		now = now.Add(lossTimeMin / 2)
	}
	c.add(0, link{Record: store.Record{Offset: 200}, sent: now}, now.Add(lossTimeMin))

	if last, breaks := c.take(); last[0].Offset != 200 || len(breaks) != 1 || breaks[0].Offset != 98 {
		t.Errorf("take = %v, %v; want only the record before the pause looked up", last, breaks)
	}
}

func TestOrdinaryLifeOfATopicIsNoLoss(t *testing.T) {
	shop, site := newShop(t), emptySite(t)
	site.CreateTopicWithConfigs(payments, 3, oncemqtest.IdempotencyKeys())
	admin := site.brokers.Admin.Admin
	relay := shop.relayTo(site)

	for i, change := range []func(){
		func() {},
		func() { site.produce("other", "other") },
		func() { shop.exec(`UPDATE oncemq_outbox SET outcome = NULL WHERE id % 2 = 0`) },
		func() {
			must(admin.DeleteRecords(t.Context(), must(admin.ListEndOffsets(t.Context(), payments))(t).Offsets()))(t)
		},
		func() { must(admin.CreatePartitions(t.Context(), 2, payments))(t) },
		func() { site.Kill(1); site.restart() },
	} {
		change()
		shop.exec(`INSERT INTO oncemq_outbox (topic, idempotency_key, key) SELECT 'payments', $1::int * 100 + n, n FROM generate_series(1, 20) AS n`, i)
		relay.keeper.standing = unconfirmed
		await(t, "all outcomes", func() bool { relay.drain(); return relay.status().Pending == 0 })
	}

	if got := shop.query(`SELECT count(*)::text FROM oncemq_outbox WHERE outcome = 'sent'`); got != "120" {
		t.Errorf("%s rows are sent, want 120", got)
	}

	// The key of a record that is older than the window may be gone.
	shop.exec(`UPDATE oncemq_outbox_topics SET last_records = '{"0": {"offset": 0, "idempotency_key": "gone", "time": "2001-01-01T00:00:00Z"}}'`)
	relay.permit()
}
