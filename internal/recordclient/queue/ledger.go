package queue

import (
	"bytes"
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
	// forcedMark follows the ID of a dead letter in the idempotency key of a forced retry.
	forcedMark = "/forced-"
)

// ledger has the dead letters that the retry topic shows to be retried.
type ledger struct {
	log *topicLog
	ids map[letterID]bool
	// closed limits ids to the keys that it has.
	closed bool
	// start is the log start offset, and next the first offset that has not been read.
	start, next int64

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
	l.start = span.Next
	if span.Next > l.next {
		l.certainFrom = math.MaxInt64
	}

	span.Next = max(span.Next, l.next)
	err = l.log.read(ctx, &span, func(r *record.Record) bool {
		// The deleted records are older than this one, and a retry is newer than its dead letter.
		if l.certainFrom == math.MaxInt64 {
			l.certainFrom = r.Timestamp + clockSkewMax.Milliseconds()
		}

		key, _, _ := bytes.Cut(r.LastHeader(headerID), []byte(forcedMark))
		id := hashID(key)
		if _, wanted := l.ids[id]; wanted || !l.closed {
			l.ids[id] = true
		}
		return true
	})
	l.next = span.Next
	return err
}

// forcedKey returns the idempotency key for a forced retry. The topic's keys outlast a trim, and would
// drop a record with the plain ID. Concurrent callers get the same key, and a later trim changes it.
func (l *ledger) forcedKey(id []byte) []byte {
	return fmt.Appendf(nil, "%s%s%d", id, forcedMark, l.start)
}

// judge updates the status of a dead letter.
func (l *ledger) judge(letter *Letter) {
	switch {
	case l.ids[letter.id]:
		letter.Status = Retried
		letter.Problem = ""
	case letter.Status == Failed && letter.Time < l.certainFrom:
		letter.Status = Uncertain
		letter.Problem = fmt.Sprintf("it may have been retried already, because records of %s have been deleted", l.log.Name)
	}
}
