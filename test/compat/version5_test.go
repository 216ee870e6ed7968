//go:build integration

package compat_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/outbox"
	"github.com/oncemq/oncemq/internal/outbox/store"
	"github.com/oncemq/oncemq/internal/recordclient/queue"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
	"github.com/oncemq/oncemq/test/compat"
)

// checkLearnedKeys follows checkMirrors, which has promoted the mirror.
func (c checker) checkLearnedKeys() {
	c.checkResends(compat.LearnedMirror, c.want.Version4.Mirrors[compat.LearnedMirror])
}

// checkPromotedTopic checks that the topic remembers its promotion, and the keys from before and after.
func (c checker) checkPromotedTopic() {
	data := c.want.Version5
	promotions, err := c.newAdmin().Promotions(c.ctx, compat.PromotedTopic)
	if err != nil {
		c.Fatal(err)
	}
	p := promotions[compat.PromotedTopic]
	if p == nil || p.SourceClusterID != c.want.Version4.SourceCluster || p.Kind() != "forced" ||
		p.Checkpoint == nil || !p.Checkpoint.Equal(data.PromotedCheckpoint) {
		c.Errorf("promotion = %v, want a forced one from %s at the checkpoint %v", p, c.want.Version4.SourceCluster, data.PromotedCheckpoint)
	}

	c.equal("records of "+compat.PromotedTopic, c.readMirror(compat.PromotedTopic, data.Promoted.EndOffset), data.Promoted.Values)
	c.checkResends(compat.PromotedTopic, data.Promoted)
	c.checkOffsets("after resends", compat.PromotedTopic, 0, 0, data.Promoted.EndOffset)
}

// checkDelayedQueue checks that the delayed record still waits, and that only the second dead letter is
// left to retry.
func (c checker) checkDelayedQueue(restored bool) {
	want := c.want.Version5.Queue
	if !restored { // a restored group starts anew
		c.checkDelay(want.Delayed)
	}

	q := queue.Queue{Client: c.newAdmin(), Group: compat.DelayGroup, Now: time.Now}
	var sent []bool
	if err := q.Retry(c.ctx, queue.Selection{}, func(l queue.Letter) { sent = append(sent, l.Sent) }); err != nil {
		c.Fatalf("retry: %v", err)
	}
	c.equal("whether each dead letter was retried now", sent, []bool{false, true})
	c.equal("retried records", c.readCommitted(compat.DelayRetries), []string{want.Retried, want.Failed})
	c.equal("deliveries of the retried records", c.acceptDelivery(compat.DelayRetries), map[int64]int16{0: 1, 1: 1})
}

// checkIndexedRetries checks that the brokers' index knows the stored retry, and that of checkDelayedQueue.
func (c checker) checkIndexedRetries() {
	c.must("count the open dead letters", func() error {
		counted := c.newAdmin().CountLetters(c.ctx, []string{compat.DelayGroup})[compat.DelayGroup]
		if counted.Open == nil {
			return errors.New("their number is unknown")
		}
		c.equal("open dead letters", *counted.Open, int64(0))
		return nil
	})
}

// checkDelay adds a record, which must be the only one that is delivered.
func (c checker) checkDelay(delayed int64) {
	added, err := c.produceKeyed(compat.DelayTopic, "new")
	if err != nil {
		c.Fatal(err)
	}
	c.equal("deliveries beside a delayed record", c.acceptDelivery(compat.DelayTopic), map[int64]int16{added: 1})

	// The coordinator hears of the partition's progress in the background.
	admin := c.newAdmin()
	c.must("find the delayed record", func() error {
		described := admin.SharePartitions(c.ctx, adminclient.OneGroup(compat.DelayGroup))[compat.DelayGroup]
		for _, p := range described.Value {
			if p.Topic == compat.DelayTopic && p.Delayed == 1 && p.Committed != nil && *p.Committed == delayed {
				return nil
			}
		}
		return fmt.Errorf("group = %+v: %w", described, kerr.OffsetNotAvailable)
	})
}

func (c checker) acceptDelivery(topic string) map[int64]int16 {
	sub, err := c.client.Subscribe(c.ctx, compat.DelayGroup, topic)
	if err != nil {
		c.Fatal(err)
	}
	counts, err := c.client.Work(c.ctx, sub, func(int64) int8 { return compat.Accept })
	if err != nil {
		c.Fatalf("share group %s: %v", compat.DelayGroup, err)
	}
	return counts
}

// checkOutbox runs a relay on the release's tables. Every row must then be stored once and in order. A
// restored cluster has another ID, so there the relay must stop and wait for a resend.
func (c checker) checkOutbox(restored bool) {
	want := c.want.Version5.Outbox
	url := pgtest.Database(c)
	db := pgtest.Connect(c, url)
	c.loadOutbox(db)
	defer c.startRelay(url)()

	if restored {
		c.awaitSQL(db, "SELECT needs_resend FROM oncemq_outbox_topics")
		c.checkOffsets("after a restore", compat.OutboxTopic, 0, 0, want.Stored)
		return
	}

	if _, err := db.Exec(c.ctx, "INSERT INTO oncemq_outbox (topic, idempotency_key, key, value) VALUES ($1, 'new', 'customer-7', 'new')",
		compat.OutboxTopic); err != nil {
		c.Fatal(err)
	}
	c.awaitSQL(db, "SELECT every(outcome IS NOT DISTINCT FROM 'sent') FROM oncemq_outbox")

	// The relay has sent the last stored row again. Its dropped record takes no offset.
	values := map[int64]string{int64(len(want.Values)): "new"}
	for offset, value := range want.Values {
		values[int64(offset)] = value
	}
	c.checkOffsets("after the relay", compat.OutboxTopic, 0, 0, int64(len(values)))
	c.equal("records of "+compat.OutboxTopic, c.readMirror(compat.OutboxTopic, int64(len(values))), values)
}

// loadOutbox creates and upgrades the tables. The database's clock cannot be turned back like those of
// the brokers, so the rows' times are moved forward instead.
func (c checker) loadOutbox(db *pgx.Conn) {
	if _, err := db.Exec(c.ctx, strings.Join(c.want.Version5.Outbox.Dump, "\n")); err != nil {
		c.Fatalf("load the dump: %v", err)
	}

	if _, err := db.Exec(c.ctx, c.outboxTable().Upgrade()); err != nil {
		c.Fatalf("upgrade the tables: %v", err)
	}

	const shift = "UPDATE oncemq_outbox SET created_at = created_at + $1, first_sent_at = first_sent_at + $1, done_at = done_at + $1"
	if _, err := db.Exec(c.ctx, shift, time.Since(c.want.StoppedAt)); err != nil {
		c.Fatal(err)
	}
}

func (c checker) outboxTable() store.Table {
	table, err := store.ParseTable(store.DefaultTable)
	if err != nil {
		c.Fatal(err)
	}
	return table
}

func (c checker) startRelay(url string) (stop func()) {
	db, err := store.Open(url)
	if err != nil {
		c.Fatal(err)
	}
	relay := outbox.NewRelay(outbox.Config{
		Store: db.Store(c.outboxTable()), Cluster: outbox.Brokers{Admin: c.newAdmin(), Addresses: c.client.Addrs(), Now: time.Now},
		Name: "relay", PollInterval: 20 * time.Millisecond, Keep: time.Hour,
		Logger: slog.New(slog.NewTextHandler(c.Output(), nil)), Now: time.Now,
	})

	ctx, cancel := context.WithCancel(c.ctx)
	ended := make(chan error)
	go func() { ended <- relay.Run(ctx) }()
	return func() {
		cancel()
		if err := <-ended; err != nil {
			c.Errorf("relay: %v", err)
		}
		db.Close()
	}
}

func (c checker) awaitSQL(db *pgx.Conn, condition string) {
	c.must("wait for "+condition, func() error {
		var holds bool
		err := db.QueryRow(c.ctx, condition).Scan(&holds)
		if err == nil && !holds {
			return kerr.OffsetNotAvailable
		}
		return err
	})
}
