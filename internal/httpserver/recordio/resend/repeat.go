package resend

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/keylookup"
)

// checkRepeatIsSafe returns ErrMayBeResent unless the topic would recognize an earlier resend of rec.
//
// Dead letters last for 30 days, but keys by default for one. Suppose that a letter is sent again on
// Monday, and that a colleague finds it in the list on Wednesday. The new key has expired by then, and
// the payment would be stored twice. No resend precedes the first dead letter of its key, so a repeat
// is safe as long as that letter is younger than the window, or the topic still has the new key.
func (s *Sender) checkRepeatIsSafe(ctx context.Context, topic string, letter *adminapi.Conflict, rec *outgoing) error {
	first, err := s.firstReceived(ctx, topic, letter)
	if err != nil {
		return fmt.Errorf("look for earlier dead letters of the key: %w", err)
	}
	window, err := s.Client.KeyWindow(ctx, s.Now, adminclient.TopicPartition{Topic: topic, Partition: rec.partition})
	if err != nil {
		return fmt.Errorf("get the topic's deduplication window: %w", err)
	}

	// A key must also outlast the retries of this resend.
	age := s.Now().Sub(first)
	if age+timeout < window {
		return nil
	}

	found, err := keylookup.FindOrYield(ctx, s.Client.Kafka, topic, rec.idempotencyKey, s.Yield)
	switch lasts := func(h keylookup.Holder) bool { return h.RemainingMillis > timeout.Milliseconds() }; {
	case err != nil:
		return fmt.Errorf("look up the new idempotency key: %w", err)
	case slices.ContainsFunc(found.Holders, lasts):
		return nil
	}
	return fmt.Errorf("%w: the key's first dead letter is %v old, and the topic remembers keys for %v; "+
		"search the topic for the header %s=%.100q", ErrMayBeResent, age.Round(time.Second), window.Round(time.Second), oldKeyHeader, []byte(letter.IdempotencyKey))
}

// firstReceived returns the time of the first dead letter with the idempotency key of letter. A
// producer that keeps sending one conflict causes a new letter every day.
func (s *Sender) firstReceived(ctx context.Context, topic string, letter *adminapi.Conflict) (time.Time, error) {
	received := letter.Received
	a := adminapi.ConflictsArguments{Topic: topic, Key: letter.IdempotencyKey, Limit: 1, MaxBytes: 1}
	for more := keylookup.CheckKey(a.Key) == nil; more; {
		page, err := s.Client.ConflictsOrYield(ctx, a, s.Yield)
		if err != nil {
			return time.Time{}, err
		}
		if len(page.Conflicts) > 0 {
			received = min(received, page.Conflicts[0].Received)
			break
		}
		a.From, more = page.Next, page.More
	}
	return time.UnixMilli(received), nil
}
