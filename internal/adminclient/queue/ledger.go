package queue

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/record"
)

const (
	// retryPartition gets all retries, even if partitions are added, so that one partition's
	// idempotency keys cover them.
	retryPartition = 0
	// clockSkewMax is by how much the leaders of the two topics may disagree about the time.
	clockSkewMax = time.Minute
)

// ledger has the dead letters that the retry topic shows to be retried.
type ledger struct {
	log *topicLog
	ids map[letterID]bool
	// closed limits ids to the keys that it has.
	closed bool
	// next is the first offset that has not been read.
	next int64

	// An operator can trim the topic. A dead letter from before certainFrom, in Unix milliseconds,
	// may then have been retried by a deleted record.
	certainFrom int64
}

func newLedger(retries *topicLog) *ledger { return &ledger{log: retries, ids: make(map[letterID]bool)} }

// update reads the retry topic to its end.
func (l *ledger) update(ctx context.Context) error {
	span, err := l.log.span(ctx, retryPartition)
	if err != nil {
		return err
	}
	if span.Next > l.next {
		l.certainFrom = math.MaxInt64
	}

	span.Next = max(span.Next, l.next)
	err = l.log.read(ctx, &span, func(r *record.Record) bool {
		// The deleted records are older than this one, and a retry is newer than its dead letter.
		if l.certainFrom == math.MaxInt64 {
			l.certainFrom = r.Timestamp + clockSkewMax.Milliseconds()
		}

		id := hashID(r.LastHeader(headerID))
		if _, wanted := l.ids[id]; wanted || !l.closed {
			l.ids[id] = true
		}
		return true
	})
	l.next = span.Next
	return err
}

// judge updates the status of a dead letter.
func (l *ledger) judge(letter *Letter) {
	switch {
	case l.ids[letter.id]:
		letter.Status = Retried
		letter.Problem = ""
	case letter.Status == Failed && letter.Time < l.certainFrom:
		letter.Status = Uncertain
		letter.Problem = fmt.Sprintf("it may have been retried already, because records of %s have been deleted", l.log.name)
	}
}
