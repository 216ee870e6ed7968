package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/test/internal/planted"
)

// removals has the kinds of violation that the loss of a site causes without each safeguard. The
// product has no switch for any of them.
var removals = map[string][]string{
	"resend":     {missing + atProvider, missing + inLedger, missing + inTopic, concealed},
	"keys":       {duplicated + inTopic}, // the ledger and the provider still catch these
	"constraint": {duplicated + inLedger},
}

// keylessEdits make a mirror store its records without their idempotency keys, and keep the copier
// from noticing that. Settings cannot do so, because the relay does not resend to a topic that
// reports no keys or a short window.
var keylessEdits = planted.Bug{
	{File: "internal/replication/keydedup/mirror.go", Old: "if b.Header.Control() ||", New: "if true ||"},
	{File: "internal/mirror/comparison.go", Old: "{adminapi.KeysDiffer, c.compareKeys},", New: ""},
}

// preventResend stores the promoted topic's IDs, and erases what the relays know of its partitions. They
// then notice neither a promotion nor a loss.
func (w *world) preventResend(ctx context.Context) error {
	clusterID, topicID, err := w.topicIDs(ctx)
	if err != nil {
		return err
	}
	return w.shopDB.exec(ctx,
		"UPDATE oncemq_outbox_topics SET cluster_id = $1, topic_id = $2, partitions = NULL, last_records = NULL", clusterID, topicID)
}

func (w *world) dropConstraint(ctx context.Context) error {
	return w.ledgerDB.exec(ctx, "ALTER TABLE bookings DROP CONSTRAINT booked_once")
}

// judgeRemoval fails unless the checker finds the removal's kinds of violation, and no other.
func (w *world) judgeRemoval(ctx context.Context) error {
	b, err := w.readBooks(ctx)
	if err != nil {
		return err
	}

	found := check(b)
	if want := removals[w.without]; !slices.Equal(found.kinds(), want) {
		return fmt.Errorf("without the %s, the checker has found %q, want %q\n%v", w.without, found.kinds(), want, found)
	}
	w.Logf("without the %s, the checker has found what it must among %d payments:\n%v", w.without, len(b.Payments), found)
	return nil
}
