package queue

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/letterlog"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

// clockSkewMax is by how much the leaders of the two topics may disagree about the time.
const clockSkewMax = time.Minute

// ledger tells what has become of dead letters. It asks the index of their partition's leader, and reads
// both topics itself only if that has none.
type ledger struct {
	*Queue
	letters *topicLog
	// retries is nil until lookedUp is set, and if the topic does not exist.
	retries  *topicLog
	lookedUp bool

	// own has what the caller has read itself, by partition.
	own map[int32]*letterlog.Ledger
	// only is their letterlog.Ledger.Only. findOnly, unless nil, supplies it once there is need.
	only     map[letterlog.ID]bool
	findOnly func(context.Context) (map[letterlog.ID]bool, error)

	// An operator can trim the retry topic up to start. A dead letter from before certainFrom, in Unix
	// milliseconds, may then have been retried by a deleted record.
	start, certainFrom int64
}

func newLedger(q *Queue, letters *topicLog) *ledger {
	return &ledger{Queue: q, letters: letters, own: make(map[int32]*letterlog.Ledger)}
}

// retryLog returns the retry topic, or nil if it does not exist.
func (l *ledger) retryLog(ctx context.Context) (*topicLog, error) {
	if l.lookedUp {
		return l.retries, nil
	}

	topic, exists, err := l.findTopic(ctx, RetryTopic(l.Group))
	if exists {
		l.retries = l.open(topic)
	}
	l.lookedUp = err == nil
	return l.retries, err
}

// lookUp is adminapi.LookUpLetters for a partition of the dead-letter topic.
func (l *ledger) lookUp(ctx context.Context, partition int32, letters, holds []letterlog.ID) (found adminapi.LetterStates, err error) {
	if l.own[partition] == nil {
		at := adminapi.GroupPartition{Group: l.Group, Topic: l.letters.Name, Partition: partition}
		found, err = l.Client.LookUpLetters(ctx, adminapi.LettersArguments{GroupPartition: at, Letters: letters, Holds: holds})
		if err != nil {
			return found, fmt.Errorf("look up the dead letters in %s: %w", l.letters.Name, err)
		}
		if found.Index == adminapi.IndexReady {
			return found, nil
		}

		if l.findOnly != nil && l.only == nil {
			if l.only, err = l.findOnly(ctx); err != nil {
				return found, err
			}
		}
		l.own[partition] = &letterlog.Ledger{Only: l.only}
	}

	own := l.own[partition]
	err = own.Update(ctx, func(ctx context.Context, log letterlog.Log, from batch.Offset) (letterlog.Page, error) {
		return l.scan(ctx, partition, log, from)
	})
	for _, id := range letters {
		found.States = append(found.States, own.State(id))
	}
	for _, hold := range holds {
		found.Letters = append(found.Letters, own.LetterOf(hold))
	}
	return found, err
}

// scan is the letterlog.ScanFunc of a partition of the dead-letter topic.
func (l *ledger) scan(ctx context.Context, partition int32, log letterlog.Log, from batch.Offset) (page letterlog.Page, err error) {
	topic := l.letters
	if log == letterlog.Retries {
		partition = letterlog.RetryPartition
		if topic, err = l.retryLog(ctx); topic == nil {
			return page, err
		}
	}

	span, err := topic.span(ctx, partition)
	if err != nil {
		return page, err
	}
	page.Start = batch.Offset(span.Next)
	page.End = batch.Offset(span.Until)

	span.Next = max(span.Next, int64(from))
	err = topic.read(ctx, &span, func(r *record.Record) bool {
		if len(page.Events) >= letterlog.PageEvents {
			return false
		}
		page.Events = log.AppendEvents(page.Events, l.Group, r)
		return true
	})
	page.Next = batch.Offset(span.Next)
	return page, err
}

// judge updates the status of up to letterlog.IDsMax dead letters of a partition.
func (l *ledger) judge(ctx context.Context, partition int32, letters []*Letter) error {
	ids := make([]letterlog.ID, len(letters))
	for i, letter := range letters {
		ids[i] = letter.id
	}
	found, err := l.lookUp(ctx, partition, ids, nil)
	if err != nil {
		return err
	}

	for i, letter := range letters {
		switch state := found.States[i]; {
		case letter.Status == NotFound || state == letterlog.Open:
		case state == letterlog.Retried:
			letter.close(Retried)
		case state == letterlog.Skipped:
			letter.close(Skipped)
		case state == letterlog.Superseded:
			letter.setStatus(NotHeld, "a later dead letter stands for the record at this offset")
		default:
			letter.setStatus(NotFound, "the dead letter has just been deleted")
		}
	}
	return nil
}

// doubt gives the status Uncertain to the dead letters whose retries may have been trimmed. It must follow
// judge, so that it sees every trim that has changed their status.
func (l *ledger) doubt(ctx context.Context, letters []*Letter) error {
	checked := false
	for _, letter := range letters {
		if letter.HoldsKey || letter.Status != Failed && letter.Status != Skipped {
			continue
		}
		if !checked {
			if err := l.checkTrim(ctx); err != nil {
				return err
			}
			checked = true
		}

		if letter.Status == Failed && l.mayBeTrimmed(letter) {
			letter.setStatus(Uncertain, "it may have been retried already, because records of %s have been deleted", l.retries.Name)
		}
	}
	return nil
}

// checkTrim updates start and certainFrom. It reads at most the first record of the retry topic.
func (l *ledger) checkTrim(ctx context.Context) error {
	retries, err := l.retryLog(ctx)
	if retries == nil {
		return err
	}
	span, err := retries.span(ctx, letterlog.RetryPartition)
	if err != nil || span.Next == l.start {
		return err
	}

	l.start = span.Next
	l.certainFrom = math.MaxInt64
	return retries.read(ctx, &span, func(r *record.Record) bool {
		// The deleted records are older than this one, and a retry is newer than its dead letter.
		l.certainFrom = r.Timestamp + clockSkewMax.Milliseconds()
		return false
	})
}

func (l *ledger) mayBeTrimmed(letter *Letter) bool { return l.start > 0 && letter.Time < l.certainFrom }

// forcedKey returns the idempotency key for a forced retry. The topic's keys outlast a trim, and would
// drop a record with the plain ID. Concurrent callers get the same key, and a later trim changes it.
func (l *ledger) forcedKey(id []byte) string {
	return fmt.Sprintf("%s%s%d", id, letterlog.ForcedSuffix, l.start)
}
