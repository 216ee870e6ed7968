package queue

import (
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/letterlog"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// windowsMax limits the reads of a page, which other groups' dead letters can leave short.
const windowsMax = 50

// Page is a part of a group's dead letters.
type Page struct {
	// Topic is the group's dead-letter topic, or empty if it has none.
	Topic   string   `json:"dead_letter_topic"`
	Letters []Letter `json:"dead_letters"`
	// Next continues the list, and is empty at its end.
	Next string `json:"next,omitempty"`
}

// Newest is where the first page begins.
var Newest = Position{Offset: offsetMax}

// List returns up to limit dead letters of the group: those before a position in its partition, the
// newest first, and then those of the later partitions.
func (q *Queue) List(ctx context.Context, before Position, limit int) (Page, error) {
	g, err := q.describeGroup(ctx)
	page := Page{Topic: g.effective[settings.DeadLetterTopicSetting], Letters: []Letter{}}
	if err == nil && !g.exists && len(g.own) == 0 {
		err = errorOf(kerr.GroupIDNotFound, "the group does not exist")
	}
	if err != nil || page.Topic == "" {
		return page, err
	}
	letters, err := q.openDeadLetters(ctx, page.Topic)
	if err != nil {
		return page, err
	}

	for windows := 0; before.Partition < letters.partitions() && len(page.Letters) < limit && windows < windowsMax; windows++ {
		if before, err = q.addWindow(ctx, letters, &page, before, limit); err != nil {
			return page, err
		}
	}
	if before.Partition < letters.partitions() {
		page.Next = before.String()
	}

	if len(page.Letters) > 0 {
		q.judgeAll(ctx, letters, page.Letters)
	}
	if slices.ContainsFunc(page.Letters, func(l Letter) bool { return !l.HoldsKey }) {
		q.warnUnlessSubscribed(g)
	}
	return page, nil
}

func (q *Queue) openDeadLetters(ctx context.Context, name string) (*topicLog, error) {
	topic, exists, err := q.findTopic(ctx, name)
	if err == nil && !exists {
		err = errorOf(kerr.UnknownTopicOrPartition, "the dead-letter topic %s does not exist; `oncemq group create` makes it", name)
	}
	return q.open(topic), err
}

// addWindow adds the dead letters among the limit offsets before a position, until the page has limit
// of them. It returns the position at which to continue.
func (q *Queue) addWindow(ctx context.Context, letters *topicLog, page *Page, before Position, limit int) (Position, error) {
	all, err := letters.span(ctx, before.Partition)
	if err != nil {
		return before, err
	}
	until := min(all.Until, before.Offset)
	first := max(all.Next, until-int64(limit))

	var found []Letter
	var offsets []int64
	err = letters.read(ctx, &recordclient.Span{Partition: before.Partition, Next: first, Until: until}, func(r *record.Record) bool {
		if letter, _ := parseLetter(q.Group, before.Partition, r); letter.Status != NotFound {
			found = append(found, letter)
			offsets = append(offsets, int64(r.Offset))
		}
		return true
	})

	if excess := len(page.Letters) + len(found) - limit; excess > 0 {
		found, first = found[excess:], offsets[excess]
	}
	slices.Reverse(found)
	page.Letters = append(page.Letters, found...)

	if first <= all.Next {
		return Position{Partition: before.Partition + 1, Offset: offsetMax}, err
	}
	return Position{Partition: before.Partition, Offset: first}, err
}

// judgeAll gives the dead letters of a page their status. A list is still useful if that is unknown.
func (q *Queue) judgeAll(ctx context.Context, log *topicLog, letters []Letter) {
	l := newLedger(q, log)
	l.only = make(map[letterlog.ID]bool)
	byPartition := make(map[int32][]*Letter)
	for i := range letters {
		at, _ := ParsePosition(letters[i].Position) // parseLetter has formatted it
		byPartition[at.Partition] = append(byPartition[at.Partition], &letters[i])
		letters[i].addIDs(l.only)
	}

	// After an error the other partitions are not asked, so that the page waits only once.
	var err error
	for _, partition := range slices.Sorted(maps.Keys(byPartition)) {
		some := byPartition[partition]
		if err == nil {
			err = l.judge(ctx, partition, some)
		}
		if err == nil {
			err = l.doubt(ctx, some)
		}

		for _, letter := range some {
			if err != nil && letter.Status == Failed {
				letter.setStatus(Uncertain, "its retries could not be read")
			}
		}
	}

	switch {
	case err != nil:
		q.warnf("cannot tell which dead letters have been retried: %v", err)
	case l.lookedUp && l.retries == nil:
		q.warnf("%v", q.errNoRetryTopic())
	}
}

func (q *Queue) errNoRetryTopic() error {
	return errorOf(ErrUnsuitable, "topic %s does not exist; `oncemq group create` makes it, and the workers must subscribe to it", RetryTopic(q.Group))
}
