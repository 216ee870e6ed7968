package resend

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/keylookup"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// prepareRepeat makes sure that the topic would recognize an earlier resend of rec. Without force,
// it fails if it cannot.
func (s *Sender) prepareRepeat(ctx context.Context, t recordclient.Topic, conflict *adminapi.Conflict, rec *outgoing, force bool) error {
	found, err := keylookup.FindOrYield(ctx, s.Client.Kafka, t.Name, rec.idempotencyKey, s.Yield)
	if err != nil && !force {
		return fmt.Errorf("look up the new idempotency key: %w", err)
	}

	own := func(h keylookup.Holder) bool { return h.Partition == rec.partition }

	// With dedup.scope=partition, only the partition that holds the key drops the repeat. A record key
	// selects another one once partitions are added. With dedup.by=header the partition never changes,
	// so a holder elsewhere is another record.
	if t.Keys.By == recordclient.ByKey && len(found.Holders) > 0 && !slices.ContainsFunc(found.Holders, own) {
		rec.partition = found.Holders[0].Partition
	}

	// The key must also outlast the retries of this resend.
	at := slices.IndexFunc(found.Holders, own)
	if at >= 0 && found.Holders[at].RemainingMillis > timeout.Milliseconds() {
		return nil
	}

	if force {
		return nil
	}
	return s.checkNotForgotten(ctx, t.Name, conflict)
}

// checkNotForgotten returns ErrMayBeResent if the topic may have forgotten the key of a resend.
//
// A conflict can outlast the key window, say of one day. Suppose that a conflict is sent again on
// Monday, and that a colleague finds it in the list on Wednesday. The new key has expired by then,
// and the payment would be stored twice. No resend precedes the first conflict of its key, so
// nothing is forgotten as long as that conflict is younger than the effective window. That window
// also shrinks when keys are evicted, or ended by a change of the settings.
func (s *Sender) checkNotForgotten(ctx context.Context, topic string, conflict *adminapi.Conflict) error {
	first, err := s.firstReceived(ctx, topic, conflict)
	if err != nil {
		return fmt.Errorf("look for earlier conflicts of the key: %w", err)
	}
	window, err := s.Client.KeyWindow(ctx, s.Now, topic)
	if err != nil {
		return fmt.Errorf("get the topic's deduplication window: %w", err)
	}

	age := s.Now().Sub(first)
	if age+timeout < window {
		return nil
	}
	return fmt.Errorf("%w: the key's first conflict is %v old, and the topic's effective window is %v; "+
		"search the topic for the header %s=%.100q", ErrMayBeResent, age.Round(time.Second), window.Round(time.Second), oldKeyHeader, []byte(conflict.IdempotencyKey))
}

// firstReceived returns the time of the first conflict with the same idempotency key. A
// producer that keeps sending one conflicting record causes a new conflict every day.
func (s *Sender) firstReceived(ctx context.Context, topic string, conflict *adminapi.Conflict) (time.Time, error) {
	received := conflict.Received
	a := adminapi.ConflictsArguments{Topic: topic, Key: conflict.IdempotencyKey, Limit: 1, MaxBytes: 1}
	for more := keylookup.CheckKey(a.Key) == nil; more; {
		page, err := s.Client.ConflictsOrYield(ctx, a, s.Yield)
		if err != nil {
			return time.Time{}, err
		}
		if len(page.Conflicts) > 0 {
			received = min(received, page.Conflicts[0].Received)
			break
		}
		a.From = page.Next
		more = page.More
	}
	return time.UnixMilli(received), nil
}
