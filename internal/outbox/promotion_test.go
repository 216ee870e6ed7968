//go:build integration

package outbox

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/outbox/store"
)

// copier copies the topic from one site to another.
type copier struct {
	t    *testing.T
	cfg  mirror.Config
	stop func()
}

// startCopier returns once the mirror has all records so far.
func startCopier(t *testing.T, from, to *site) *copier {
	cfg := mirror.Config{
		Source: []kgo.Opt{kgo.SeedBrokers(from.Addrs()...)}, Destination: []kgo.Opt{kgo.SeedBrokers(to.Addrs()...)},
		Selection: must(mirror.NewSelection("", ""))(t), Interval: 100 * time.Millisecond, Logger: slog.New(slog.DiscardHandler), Now: time.Now,
	}
	running := must(mirror.NewCopier(cfg))(t)

	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := running.Run(ctx); err != nil {
			t.Error(err)
		}
	}()
	stop := func() {
		cancel()
		<-done
	}
	t.Cleanup(stop)

	await(t, "a checkpoint", func() bool { return running.Progress().Checkpoints > 0 })
	return &copier{t, cfg, stop}
}

func (c *copier) promote(how mirror.Promotion) {
	c.t.Helper()
	must(mirror.Promote(c.t.Context(), c.cfg, how))(c.t)
	c.stop()
}

func (s *site) deleteTopic() {
	s.t.Helper()
	must(s.brokers.Admin.Admin.DeleteTopic(s.t.Context(), payments))(s.t)
}

func TestRelayFollowsAForcedPromotionAndThePromotionBack(t *testing.T) {
	shop, first, second := newShop(t), newSite(t), emptySite(t)
	old := shop.relayTo(first)
	shop.pay("a1", "a2", "a3")
	old.drain()

	copying := startCopier(t, first, second)
	copying.stop()
	shop.pay("a4", "a5")
	old.drain()

	// The database's clock may be five minutes behind the copier's.
	shop.age(11*time.Minute, "a1")
	shop.age(5*time.Minute, "a2", "a4")

	relay := shop.relayTo(second)
	shop.expireLeases()
	relay.wantFault("the topic is a mirror")
	copying.promote(mirror.Promotion{Force: true})

	// The old relay has the lease and an acknowledgment from the lost site.
	shop.pay("a6")
	old.afterSend = once(func() {
		relay.permit()
		shop.want("a1=sent a2=started a3=started a4=started a5=started a6=started")
	})
	if err := old.round(); !errors.Is(err, store.ErrChanged) {
		t.Fatalf("the old relay's round = %v, want ErrChanged", err)
	}
	wantError(t, old.check(), "the rows went to cluster")

	shop.pay("a7")
	relay.drain()
	second.want("a1 a2 a3 a4 a5 a6 a7")
	if resent, status := relay.Counts()[Counter{payments, store.Pending}], relay.status(); resent != 4 || status.Fault != "" || status.MissingSince != nil {
		t.Errorf("%d rows were resent, want 4; status = %+v", resent, status)
	}

	// After a planned promotion, only a row that may have gone to the source too late is sent
	// again. The source is left writable, like one below cluster version 6.
	first.deleteTopic()
	copying = startCopier(t, second, first)
	copying.promote(mirror.Promotion{})
	must(mirror.CancelByForce(t.Context(), copying.cfg, func([]adminapi.Handover) error { return nil }))(t)
	shop.age(5*time.Minute, "a2", "a3", "a4", "a5", "a6", "a7")
	shop.pay("a8")
	relay.drain()
	shop.age(30*time.Second, "a8")

	back := shop.relayTo(first)
	back.drain()
	first.want("a1 a2 a3 a4 a5 a6 a7 a8")
	if resent := back.Counts()[Counter{payments, store.Pending}]; resent != 1 {
		t.Errorf("%d rows were resent, want 1", resent)
	}
}

// No row is pending, so only the table of topics tells the relay what to check.
func TestIdleRelayResendsAndReportsDeletedRows(t *testing.T) {
	shop, first, second := newShop(t), newSite(t), emptySite(t)
	copying := startCopier(t, first, second)
	copying.stop()

	old := shop.relayTo(first)
	old.cfg.Keep = time.Minute
	shop.pay("a1", "a2")
	old.drain()
	shop.age(2*time.Minute, "a1")
	old.permit()
	shop.want("a2=sent")

	copying.promote(mirror.Promotion{Force: true})
	relay := shop.relayTo(second)
	relay.start()
	await(t, "the resend", func() bool { return len(second.Records(payments)) > 0 })
	second.want("a2")

	if status := relay.status(); status.MissingSince == nil || relay.log.Count("have been deleted") != 1 {
		t.Errorf("the deleted row is not reported: %+v", status)
	}
}

func TestOtherIDsWaitForAResend(t *testing.T) {
	for name, change := range map[string]func(*testing.T, *site) *site{
		"wrong cluster": func(t *testing.T, _ *site) *site { return newSite(t) },
		"recreated topic": func(_ *testing.T, s *site) *site {
			s.deleteTopic()
			s.create(payments)
			return s
		},
		"standby of another cluster": func(t *testing.T, _ *site) *site {
			standby := emptySite(t)
			startCopier(t, newSite(t), standby).promote(mirror.Promotion{Force: true})
			return standby
		},
	} {
		t.Run(name, func(t *testing.T) {
			shop, first := newShop(t), newSite(t)
			old := shop.relayTo(first)
			shop.pay("a1", "a2")
			old.drain()
			shop.age(time.Hour, "a1")
			shop.expireLeases()

			found := change(t, first)
			relay := shop.relayTo(found)
			shop.pay("a3")
			relay.wantFault("oncemq outbox resend")
			shop.relayTo(newSite(t, "dedup.scope=partition")).wantFault("only in one partition")
			if !relay.status().NeedsResend {
				t.Error("the status does not ask for a resend after another fault")
			}
			shop.want("a1=sent a2=sent a3=new")

			topic := must(found.brokers.Inspect(t.Context(), payments))(t)
			resend := store.Resend{From: old.worker.permit.Load().state.Destination, To: topic.IDs(), Since: new(time.Now().Add(-30 * time.Minute))}
			if rows, incomplete, err := relay.cfg.Store.Resend(t.Context(), resend); rows != 1 || incomplete || err != nil {
				t.Fatalf("Resend = %d, %v, %v; want one row", rows, incomplete, err)
			}
			relay.drain()
			found.want("a2 a3")
			if former := relay.permit().state.Destination.FormerTopicID; former != resend.From.IDs.Topic {
				t.Errorf("former topic ID = %q, want %q", former, resend.From.IDs.Topic)
			}

			if _, _, err := relay.cfg.Store.Resend(t.Context(), resend); !errors.Is(err, store.ErrChanged) {
				t.Errorf("a resend with an outdated plan = %v, want ErrChanged", err)
			}
			shop.want("a1=sent a2=sent a3=sent")
		})
	}
}

// The topic was created after the copier's last checkpoint, so the standby lacks all of its rows.
func TestMissingTopicWithSentRowsNeedsAnOperator(t *testing.T) {
	shop := newShop(t)
	shop.pay("a1")
	shop.relayTo(newSite(t)).drain()
	shop.expireLeases()

	relay := shop.relayTo(emptySite(t))
	relay.wantFault("although rows were sent to it")
	if !relay.status().NeedsResend {
		t.Error("the status does not ask for a resend")
	}
}

func TestPermitDoesNotCoverARecreatedTopic(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	shop.pay("a1")

	relay := shop.relayTo(site)
	relay.beforeSend = once(func() {
		site.deleteTopic()
		site.create(payments)
	})
	wantError(t, relay.round(), "another ID")
	site.want("")
	shop.want("a1=started")
}

// The IDs stay the same after an accepted loss, which may have taken the acknowledged record.
func TestResendRejectsTheMarksOfEarlierSends(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	shop.pay("a1")

	relay := shop.relayTo(site)
	relay.afterSend = once(func() {
		d := relay.worker.permit.Load().state.Destination
		if _, _, err := relay.cfg.Store.Resend(t.Context(), store.Resend{From: d, To: d.IDs, Since: new(time.Time)}); err != nil {
			t.Error(err)
		}
	})
	if err := relay.round(); !errors.Is(err, store.ErrChanged) {
		t.Errorf("round = %v, want ErrChanged", err)
	}
	shop.want("a1=started")
}

// A trigger holds a mark open while the resend begins. The resend must not take its snapshot before
// the mark has committed, whatever the database's default isolation level is.
func TestResendWaitsForAMarkInProgress(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	shop.exec(`CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS
			'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NEW; END';
		CREATE TRIGGER hold AFTER UPDATE ON oncemq_outbox FOR EACH ROW WHEN (NEW.outcome = 'sent') EXECUTE FUNCTION hold();
		SELECT pg_advisory_lock(1)`)
	shop.setDefault("default_transaction_isolation = 'repeatable read'")
	shop.pay("a1")

	waiting := func() string {
		return shop.query(`SELECT count(*)::text FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`)
	}

	relay := shop.relayTo(site)
	p := relay.permit()
	results := make(chan error, 2)
	go func() {
		_, err := relay.worker.round(t.Context(), p)
		results <- err
	}()
	await(t, "the mark", func() bool { return waiting() == "1" })

	// A resend that has waited too long for the lock changes nothing, and is repeated.
	go func() {
		for {
			_, _, err := relay.cfg.Store.Resend(t.Context(), store.Resend{From: p.state.Destination, To: p.state.Destination.IDs, Since: new(time.Time)})
			if !isLockTimeout(err) {
				results <- err
				return
			}
		}
	}()
	await(t, "the resend", func() bool { return waiting() == "2" })

	shop.exec(`SELECT pg_advisory_unlock(1)`)
	if err := errors.Join(<-results, <-results); err != nil {
		t.Fatal(err)
	}
	shop.want("a1=started")
}

func TestForcedResendSendsRowsOfAnyAge(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	shop.pay("a1", "a2", "a3", "a4")
	shop.exec(`UPDATE oncemq_outbox SET first_sent_at = '2001-01-01', done_at = CASE WHEN id < 4 THEN now() END,
		outcome = (ARRAY['sent', 'unknown', 'conflict'])[id]`)

	relay := shop.relayTo(site)
	d := relay.permit().state.Destination
	resend := store.Resend{From: d, To: d.IDs, Since: new(time.Time), Force: true}
	if count := must(relay.cfg.Store.CountResend(t.Context(), resend, time.Hour))(t); count.Rows != 3 || count.Old != 3 {
		t.Errorf("the plan has %+v, want three old rows", count)
	}
	if rows, _, err := relay.cfg.Store.Resend(t.Context(), resend); rows != 3 || err != nil {
		t.Fatalf("Resend = %d, %v; want three rows", rows, err)
	}

	relay.drain()
	site.want("a1 a2 a4")
}

// failOver sends a1, which is copied, and a2, which is not. It returns the promoted standby.
func (s *shop) failOver() *site {
	first, second := newSite(s.t), emptySite(s.t)
	old := s.relayTo(first)
	s.pay("a1")
	old.drain()

	copying := startCopier(s.t, first, second)
	copying.stop()
	s.pay("a2")
	old.drain()

	copying.promote(mirror.Promotion{Force: true})
	s.expireLeases()
	return second
}

// promotedCluster changes what a topic remembers of its promotion.
type promotedCluster struct {
	Cluster
	change func(*adminclient.Promotion)
}

func (c promotedCluster) Promotion(ctx context.Context, topic string) (*adminclient.Promotion, error) {
	promotion, err := c.Cluster.Promotion(ctx, topic)
	if promotion != nil {
		c.change(promotion)
	}
	return promotion, err
}

func TestWrongClocksLoseNoRowInAFailover(t *testing.T) {
	const skew = 15 * time.Minute
	laterCheckpoint := func(p *adminclient.Promotion) { *p.Checkpoint = p.Checkpoint.Add(skew) }

	t.Run("the database is behind", func(t *testing.T) {
		shop := newShop(t)
		standby := shop.failOver()
		relay := shop.relayTo(standby)
		relay.cfg.Cluster = promotedCluster{relay.cfg.Cluster, laterCheckpoint}
		relay.ahead.Store(int64(skew))

		relay.drain()
		standby.want("a1 a2")
		for _, ahead := range []time.Duration{skew, -skew, 0} {
			relay.ahead.Store(int64(ahead))
			relay.permit()
			if fault := relay.status().Fault; strings.Contains(fault, "the database's clock is 15m") != (ahead != 0) {
				t.Errorf("with the relay's clock %v ahead, the fault is %q", ahead, fault)
			}
		}
	})

	// The same happens if the database's clock was corrected before the failover.
	t.Run("the copier is ahead", func(t *testing.T) {
		shop := newShop(t)
		standby := shop.failOver()
		relay := shop.relayTo(standby)
		relay.cfg.Cluster = promotedCluster{relay.cfg.Cluster, laterCheckpoint}

		relay.wantFault(`lacks the key "a2"`)
		relay.resend(time.Now().Add(-time.Hour))
		relay.drain()
		standby.want("a1 a2")
	})
}

func TestNoRowIsResentToAStandbyThatLacksKeys(t *testing.T) {
	shop := newShop(t)
	standby := shop.failOver()
	shop.pay("a3", "a4")
	shop.exec(`UPDATE oncemq_outbox SET first_sent_at = now() WHERE value = 'a3'`)

	relay := shop.relayTo(standby)
	relay.cfg.Cluster = promotedCluster{relay.cfg.Cluster, func(p *adminclient.Promotion) { p.KeysComplete = new(false) }}
	relay.wantFault("promoted without all its idempotency keys")
	shop.want("a1=sent a2=sent a3=started a4=new")

	relay.resend(time.Now())
	relay.drain()
	shop.want("a1=unknown a2=unknown a3=unknown a4=sent")

	// The keys are still missing at a later resend.
	shop.exec(`UPDATE oncemq_outbox SET outcome = 'sent' WHERE value = 'a1'`)
	shop.exec(`UPDATE oncemq_outbox SET first_sent_at = now() + interval '11 minutes' WHERE value = 'a4'`)
	relay.resend(time.Now().Add(-time.Hour))
	shop.want("a1=unknown a2=unknown a3=unknown a4=started")
	standby.want("a1 a4")
}

func TestRelayWithWrongBrokersCapturesNoNewTopic(t *testing.T) {
	for _, table := range []string{store.DefaultTable, "other_outbox"} {
		t.Run("production is known to "+table, func(t *testing.T) {
			shop, production, staging := newShop(t), newSite(t), newSite(t)
			wrong := shop.relayTo(staging)
			known := must(store.ParseTable(table))(t)
			if known != defaultTable {
				shop.exec(known.Schema())
			}

			clusterID := must(production.brokers.Inspect(t.Context(), payments))(t).ClusterID
			shop.exec(`INSERT INTO `+known.Topics()+` (topic, cluster_id, topic_id) VALUES ('refunds', $1, 'id')`, clusterID)
			shop.pay("a1")
			wrong.wantFault("the rows of topic refunds went to cluster " + clusterID)

			// An operator can decide otherwise.
			if known != defaultTable {
				wrong.resend(time.Now())
				wrong.drain()
				staging.want("a1")
				return
			}

			shop.relayTo(production).drain()
			production.want("a1")
			staging.want("")
		})
	}
}
