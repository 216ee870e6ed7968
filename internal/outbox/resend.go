package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/outbox/store"
)

// resendError says that only an operator can know which rows a topic lacks.
type resendError struct{ reason string }

func (e resendError) Error() string {
	return e.reason + "; unless the relay has the wrong brokers, it needs `oncemq outbox resend`"
}

// promotedFrom reports whether a topic, whose promotion may be nil, was a mirror of the one with the
// IDs.
func promotedFrom(promotion *adminclient.Promotion, source store.IDs) bool {
	return promotion != nil && source == store.IDs{Cluster: promotion.SourceClusterID, Topic: promotion.SourceTopicID}
}

// missingSince returns the time from which the rows that went to d may be missing in the topic that
// has the name now, and that has other IDs. promotion may be nil. lag is by how much the database's
// clock is behind. An error means that only an operator can know.
func missingSince(d store.Destination, found store.IDs, promotion *adminclient.Promotion, lag time.Duration) (time.Time, error) {
	stored := d.IDs
	isSuccessor := promotedFrom(promotion, stored)
	lag = max(lag, 0)

	switch {
	case !isSuccessor && stored.Cluster == found.Cluster:
		return time.Time{}, resendError{fmt.Sprintf("the topic was created again: its ID is %s, and the rows went to %s", found.Topic, stored.Topic)}
	case !isSuccessor:
		return time.Time{}, resendError{fmt.Sprintf("the topic is in cluster %s, and the rows went to cluster %s", found.Cluster, stored.Cluster)}
	case found.Topic == d.FormerTopicID:
		return time.Time{}, resendError{fmt.Sprintf("a resend has directed the rows away from the promoted topic, to cluster %s", stored.Cluster)}
	case promotion.Kind() == "planned":
		// Nothing is missing, unless the source still accepted writes during the promotion or after
		// it.
		return cmp.Or(promotion.Checkpoint, &promotion.Time).Add(-plannedMargin - lag), nil
	case promotion.Checkpoint == nil:
		return time.Time{}, resendError{"the topic was promoted without a known checkpoint"}
	}
	return promotion.Checkpoint.Add(-checkpointMargin - lag), nil
}

// Resend directs a topic's rows to the topic that has the name now, and makes some pending again. A
// relay does that after a promotion, and an operator after any other change.
type Resend struct {
	store.Resend
	// Lacking is the idempotency key of a row from before Since that the topic lacks too, or empty
	// if none was found.
	Lacking string
	// Forgotten is the idempotency key of a record that the topic has and would store again, or empty
	// if none was found.
	Forgotten string

	// endsLoss means that the topic lacks rows, and that no relay goes on without this Resend.
	endsLoss bool

	db    *store.Store
	state store.State
	topic Topic
}

// newResend returns a Resend of no rows. promotion may be nil.
func newResend(db *store.Store, state store.State, topic Topic, promotion *adminclient.Promotion) Resend {
	r := Resend{db: db, state: state, topic: topic}
	r.Resend = store.Resend{From: state.Destination, To: topic.IDs(), Partitions: topic.Partitions}

	// No row has gone to the promoted topic before its IDs are stored, whatever the clocks say.
	if promotion != nil && promotion.KeysComplete != nil && !*promotion.KeysComplete {
		r.KeysSince = &state.Now
		if r.To == state.IDs {
			r.KeysSince = new(promotion.Time.Add(checkpointMargin))
		}
	}
	return r
}

// beginAt selects the rows since a time, and looks for the last ones before it in the topic. A wrong
// clock or a time that is too late leaves out rows that were lost, and these are the latest of them.
func (r *Resend) beginAt(ctx context.Context, cluster Cluster, since time.Time) error {
	r.Since = &since

	keys, err := r.db.SentBefore(ctx, r.topic.Name, since, r.topic.AgeMax(), sampleRowsMax)
	if err != nil {
		return err
	}

	queries := make([]adminclient.KeyQuery, len(keys))
	for i, key := range keys {
		queries[i] = adminclient.KeyQuery{Key: key, Partition: adminclient.AnyPartition}
	}
	offsets, err := cluster.FindKeys(ctx, r.topic.Name, queries)
	if i := slices.Index(offsets, -1); i >= 0 {
		r.Lacking = keys[i]
	}
	return err
}

// PlanResend returns an operator's Resend of the rows since a time. It changes nothing. now is the
// clock.
func PlanResend(ctx context.Context, db *store.Store, cluster Cluster, name string, since time.Time, now func() time.Time) (Resend, error) {
	state, err := db.State(ctx, name)
	if err != nil {
		return Resend{}, err
	}
	lag := now().Sub(state.Now)

	topic, err := cluster.Inspect(ctx, name)
	if err != nil {
		return Resend{}, err
	}
	promotion, err := cluster.Promotion(ctx, name) // fails for a mirror
	if err != nil {
		return Resend{}, err
	}

	// Once the new IDs are stored, no relay follows the promotion, so this resend must include its
	// rows. An error only means that the operator's time is all that is known.
	if missing, err := missingSince(state.Destination, topic.IDs(), promotion, lag); err == nil && missing.Before(since) {
		since = missing
	}

	r := newResend(db, state, topic, promotion)
	if r.endsLoss, err = hasLoss(ctx, cluster, state, topic); err != nil {
		return r, err
	}

	// A recovery can leave records without their keys. A record is a little older than its row's mark.
	oldest := slices.MaxFunc([]time.Time{since.Add(-checkpointMargin), now().Add(-topic.AgeMax())}, time.Time.Compare)
	if r.Forgotten, err = cluster.ForgottenKey(ctx, topic, oldest); err != nil {
		return r, err
	}
	if r.Forgotten != "" {
		r.KeysSince = &state.Now
	}

	err = r.beginAt(ctx, cluster, since)
	return r, err
}

// hasLoss reports whether a topic may lack rows that it, its backup or its source has had.
func hasLoss(ctx context.Context, cluster Cluster, state store.State, topic Topic) (bool, error) {
	if state.IDs != topic.IDs() {
		return !isRecreated(state, topic), nil
	}

	err := checkForLoss(ctx, cluster, state, topic, true)
	if _, lost := errors.AsType[lossError](err); lost {
		return true, nil
	}
	return false, err
}

// IsTooLate reports whether the Resend ends a loss and leaves out some of its rows. A topic that lacks
// keys cannot tell.
func (r Resend) IsTooLate() bool { return r.endsLoss && r.Lacking != "" && r.KeysSince == nil }

// Count says what Run would do.
func (r Resend) Count(ctx context.Context) (store.ResendCount, error) {
	return r.db.CountResend(ctx, r.Resend, r.topic.AgeMax())
}

// Run is store.Store.Resend.
func (r Resend) Run(ctx context.Context) (rows int64, incomplete bool, err error) {
	// The resend replaces what the database remembers of the topic, so this comes first.
	if _, err := backdate(ctx, r.db, r.state, r.topic); err != nil {
		return 0, false, err
	}
	return r.db.Resend(ctx, r.Resend)
}
