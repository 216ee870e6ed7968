package outbox

import (
	"cmp"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/outbox/store"
)

// AgeMax returns the time after its first attempt from which a row is no longer sent to the topic.
// The margin grows with the window, which an eviction can shorten between two checks.
func (t Topic) AgeMax() time.Duration { return t.Window - max(windowMarginMin, t.Window/10) }

// verdict returns the result of a row that must not be sent to the topic, or the outcome Pending.
func (t Topic) verdict(row store.Row) store.Result {
	switch {
	case row.Started && row.Age >= t.AgeMax():
		return store.Result{Outcome: store.Unknown, Detail: fmt.Sprintf(
			"the record may be stored, and the topic has its idempotency keys only for the last %v", t.Window.Truncate(time.Minute))}
	case row.Bytes > t.BytesMax:
		return store.Result{Outcome: store.Rejected, Detail: fmt.Sprintf("the row is larger than the topic's max.message.bytes=%d", t.BytesMax)}
	}
	return store.Result{}
}

// resendError says that only an operator can know which rows a topic lacks.
type resendError struct{ reason string }

func (e resendError) Error() string {
	return e.reason + "; unless the relay has the wrong brokers, it needs `oncemq outbox resend`"
}

// MissingSince returns the time from which the rows that went to d may be missing in the topic that
// has the name now, and that has other IDs. That is nil if no row has been sent. promotion may be
// nil. An error means that only an operator can know.
func MissingSince(d store.Destination, found store.IDs, promotion *adminclient.Promotion) (*time.Time, error) {
	stored := d.IDs
	isSuccessor := promotion != nil && stored == store.IDs{Cluster: promotion.SourceClusterID, Topic: promotion.SourceTopicID}

	switch {
	case stored == store.IDs{}:
		return nil, nil
	case !isSuccessor && stored.Cluster == found.Cluster:
		return nil, resendError{fmt.Sprintf("the topic was created again: its ID is %s, and the rows went to %s", found.Topic, stored.Topic)}
	case !isSuccessor:
		return nil, resendError{fmt.Sprintf("the topic is in cluster %s, and the rows went to cluster %s", found.Cluster, stored.Cluster)}
	case found.Topic == d.FormerTopicID:
		return nil, resendError{fmt.Sprintf("a resend has directed the rows away from the promoted topic, to cluster %s", stored.Cluster)}
	case promotion.Kind() == "planned":
		// Nothing is missing, unless the source still accepted writes during the promotion or after
		// it.
		return new(cmp.Or(promotion.Checkpoint, &promotion.Time).Add(-plannedMargin)), nil
	case promotion.Checkpoint == nil:
		return nil, resendError{"the topic was promoted without a known checkpoint"}
	}
	return new(promotion.Checkpoint.Add(-checkpointMargin)), nil
}

// limitKeys returns the rows of each record key until it has keyRowsMax rows or keyBytesMax bytes.
// busy has the keys that reach a limit. kept reuses the memory of rows.
func limitKeys(rows []store.Row) (kept []store.Row, busy [][]byte) {
	type share struct {
		rows  int
		bytes int64
	}
	isFull := func(s share) bool { return s.rows >= keyRowsMax || s.bytes >= keyBytesMax }

	shares := make(map[string]share, len(rows))
	kept = rows[:0]
	for _, row := range rows {
		if row.Key == nil {
			kept = append(kept, row)
			continue
		}

		s := shares[string(row.Key)]
		if isFull(s) {
			continue
		}
		kept = append(kept, row)

		s = share{rows: s.rows + 1, bytes: s.bytes + row.Bytes}
		shares[string(row.Key)] = s
		if isFull(s) {
			busy = append(busy, row.Key)
		}
	}
	return kept, busy
}

// waves divides rows into lists that must be sent one after the other. The first list has the first
// row of each record key, and all rows without one. The second has the second row of each key, and
// so on.
//
// Two rows of a key are never in flight together, because the first could fail and the second
// succeed.
func waves(rows []store.Row) (list [][]store.Row) {
	counts := make(map[string]int, len(rows))
	for _, row := range rows {
		wave := 0
		if row.Key != nil {
			wave = counts[string(row.Key)]
			counts[string(row.Key)]++
		}

		if wave == len(list) {
			list = append(list, nil)
		}
		list[wave] = append(list[wave], row)
	}
	return list
}

// result returns the outcome of a row after a delivery. alone means that no other row was sent with
// it.
func (d Delivery) result(alone bool) store.Result {
	switch {
	case d.Conflict:
		return store.Result{Outcome: store.Conflict, Detail: "the topic has this idempotency key with another record key or value"}
	case d.Err == nil:
		return store.Result{Outcome: store.Sent}
	case d.Invalid && alone:
		return store.Result{Outcome: store.Rejected, Detail: describe(d.Err)}
	}
	return store.Result{}
}
