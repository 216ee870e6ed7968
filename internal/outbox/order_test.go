//go:build integration

package outbox

import (
	"errors"
	"testing"

	"github.com/oncemq/oncemq/internal/outbox/store"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
)

// acceptOrder keeps the first check from reading all pending rows to verify their order.
func (s *shop) acceptOrder() {
	s.exec(`INSERT INTO oncemq_outbox_topics (topic) VALUES ('payments') ON CONFLICT DO NOTHING;
		UPDATE oncemq_outbox_topics SET ordered_in = 'accepted'`)
}

// Each case inserts a4 to a6 so that their IDs do not give their order behind a1 to a3.
func TestRowsWaitWhileTheirIDsAreOutOfOrder(t *testing.T) {
	const restart = `ALTER SEQUENCE oncemq_outbox_id_seq RESTART WITH `
	for name, c := range map[string]struct {
		change func(*shop)
		fault  string
	}{
		"sequence behind": {func(s *shop) {
			s.exec(restart + "1")
			s.pay("a4", "a5", "a6")
		}, "is behind the rows"},
		"moved, and the sequence has caught up": {func(s *shop) {
			s.exec(`UPDATE oncemq_outbox SET created_at = created_at - interval '1 second'`)
			s.dump()()
			s.exec(restart + "102")
			s.pay("a4", "a5", "a6")
		}, "contradict their created_at"},
		"cache": {func(s *shop) {
			s.exec(`ALTER SEQUENCE oncemq_outbox_id_seq CACHE 20`)
			s.pay("a4")
			must(pgtest.Connect(s.t, s.url).Exec(s.t.Context(), insertSQL, "a5"))(s.t)
			s.pay("a6")
		}, "has a cache"},
	} {
		t.Run(name, func(t *testing.T) {
			shop, site := newShop(t), newSite(t)
			shop.exec(restart + "101")
			shop.pay("a1")
			relay := shop.relayTo(site)
			relay.drain()
			shop.pay("a2", "a3")

			p := relay.permit()
			c.change(shop)
			if _, err := relay.worker.round(t.Context(), p); !errors.Is(err, store.ErrChanged) {
				t.Fatalf("the round before the next check = %v, want ErrChanged", err)
			}
			relay.wantFault(c.fault)

			// It is not enough to correct the sequence.
			shop.exec(restart + "500 CACHE 1")
			relay.wantFault("oncemq outbox schema --repair-ids")
			site.want("a1")

			shop.exec(restart + "1")
			shop.psql(defaultTable.RepairIDs())
			shop.psql(defaultTable.RepairIDs())
			shop.pay("a7")
			relay.drain()
			site.want("a1 a2 a3 a4 a5 a6 a7")
		})
	}
}

func TestMoveBeforeTheFirstCheckIsNoticed(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	shop.pay("a2", "a1")
	shop.exec(`UPDATE oncemq_outbox SET created_at = created_at - interval '1 second' WHERE value = 'a1'`)

	relay := shop.relayTo(site)
	relay.wantFault("contradict their created_at")
	shop.acceptOrder()
	relay.drain()
	site.want("a2 a1")
}

// A resend would put the new row before the sent one.
func TestSequenceBehindSentRowsIsAFault(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	shop.pay("a1", "a2")
	relay := shop.relayTo(site)
	relay.drain()

	shop.exec(`ALTER SEQUENCE oncemq_outbox_id_seq RESTART`)
	shop.pay("a3")
	relay.wantFault("is behind the rows")
}

func TestSequenceInOrderIsNoFault(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	relay := shop.relayTo(site)

	shop.pay("a1")
	relay.permit()
	shop.pay("a2")
	shop.exec(`UPDATE oncemq_outbox SET created_at = now() - id * interval '1 hour'`) // as an ORM may
	relay.drain()

	shop.pay("a3", "a4")
	shop.exec(`UPDATE oncemq_outbox SET created_at = now() - id * interval '1 millisecond' WHERE id > 2`) // as concurrent inserts may
	shop.dump()()
	relay.drain()

	shop.exec(`TRUNCATE oncemq_outbox RESTART IDENTITY`)
	relay.permit()
	shop.pay("a5")
	relay.drain()
	site.want("a1 a2 a3 a4 a5")
}

func TestSequenceThatCannotBeCheckedIsAFault(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	shop.pay("a1")
	shop.useRole()
	relay := shop.relayTo(site)

	shop.exec(`REVOKE ALL ON SEQUENCE oncemq_outbox_id_seq FROM PUBLIC`)
	relay.wantFault(relay.cfg.Store.GrantSequence())
	shop.exec(relay.cfg.Store.GrantSequence())
	relay.drain()

	shop.exec(`ALTER TABLE oncemq_outbox ALTER COLUMN id DROP IDENTITY`)
	relay.wantFault("has no sequence")
}
