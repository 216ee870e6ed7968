package letterindex

import (
	"context"
	"errors"
	"maps"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/letterlog"
)

// lookupWork is how long a lookup goes on reading the logs. The rest of its call is for the last page.
const lookupWork = time.Second

var (
	errTooLarge = errors.New("the dead letters exceed the node's memory for them")
	errPaused   = errors.New("the time for an update has passed")
)

// place is a group in a partition of its dead-letter topic.
type place struct {
	group     string
	partition metadata.PartitionID
}

// index is the ledger of a place.
type index struct {
	place
	topic string
	// open is the number of open dead letters after the last complete update, or -1.
	open    atomic.Int64
	entries atomic.Int64

	// turn is a lock for the fields below, which a waiter can give up.
	turn   chan struct{}
	ledger letterlog.Ledger
	// tooLargeAt is the partition's first offset when the ledger was dropped for its size, or -1. Another
	// attempt is useless until that offset rises.
	tooLargeAt batch.Offset
}

// indexOf returns the index of a place, which it creates if necessary. s.mu must be held.
func (s *Service) indexOf(at place, topic string) *index {
	x := s.indexes[at]
	if x == nil {
		x = &index{place: at, topic: topic, turn: make(chan struct{}, 1), tooLargeAt: -1}
		x.open.Store(-1)
		s.indexes[at] = x
	}
	return x
}

// ledIndexes returns an index for each place that the node leads, and drops all others.
func (s *Service) ledIndexes() (led []*index) {
	s.mu.Lock()
	defer s.mu.Unlock()

	view := s.parts.Node.Topics()
	kept := map[place]bool{}
	for _, group := range view.ConfiguredGroups() {
		topic := letterTopic(view, group)
		for i := 0; topic != nil && i < len(topic.Partitions); i++ {
			at := place{group: group, partition: metadata.PartitionID{Topic: topic.ID, Partition: int32(i)}}
			if _, err := s.leader(at.partition); err == nil {
				kept[at] = true
				led = append(led, s.indexOf(at, topic.Name))
			}
		}
	}

	maps.DeleteFunc(s.indexes, func(at place, _ *index) bool { return !kept[at] })
	return led
}

// serveLookup asks the ledger of a local partition.
func (s *Service) serveLookup(ctx context.Context, q request) (r reply, err error) {
	// The group may just have got its topics through another node.
	if err := s.parts.Node.Refresh(ctx); err != nil {
		return reply{}, err
	}
	topic := letterTopic(s.parts.Node.Topics(), q.group)
	if topic == nil || topic.ID != q.to.Topic {
		return reply{}, nil
	}
	if _, err := s.leader(q.to); err != nil {
		return reply{}, err
	}

	s.mu.Lock()
	x := s.indexOf(place{group: q.group, partition: q.to}, topic.Name)
	s.mu.Unlock()

	r.Index, err = s.update(ctx, x, true, func(l *letterlog.Ledger) {
		r.open = l.Open()
		for _, id := range q.letters {
			r.States = append(r.States, l.State(id))
		}
		for _, hold := range q.holds {
			r.Letters = append(r.Letters, l.LetterOf(hold))
		}
	})
	return r, err
}

// update brings a ledger up to date, and passes it to use if the result is IndexReady. For a lookup, the
// leaders of both logs are confirmed, and the work pauses after lookupWork.
func (s *Service) update(ctx context.Context, x *index, lookup bool, use func(*letterlog.Ledger)) (adminapi.IndexStatus, error) {
	working := ctx
	if lookup {
		var cancel context.CancelFunc
		working, cancel = context.WithTimeout(ctx, lookupWork) //nolint:forbidigo // this package is a shell
		defer cancel()
	}

	select {
	case x.turn <- struct{}{}:
		defer func() { <-x.turn }()
	case <-working.Done():
		return adminapi.IndexBuilding, nil
	}

	replica, err := s.leader(x.partition)
	if err != nil || replica.Status().LogStart == x.tooLargeAt {
		return adminapi.NoIndex, err
	}

	// A pause needs progress before it, or a slow leader would keep a client asking forever.
	progressed := false
	err = x.ledger.Update(ctx, func(ctx context.Context, log letterlog.Log, from batch.Offset) (letterlog.Page, error) {
		switch {
		case s.exceedsBudget(x):
			return letterlog.Page{}, errTooLarge
		case progressed && working.Err() != nil:
			return letterlog.Page{}, errPaused
		}

		page, err := s.scan(ctx, x.place, log, from, lookup)
		progressed = progressed || page.Next > from && page.Next < page.End
		return page, err
	})

	switch {
	case errors.Is(err, errTooLarge):
		s.drop(x)
		return adminapi.NoIndex, nil
	case errors.Is(err, errPaused):
		return adminapi.IndexBuilding, nil
	case err != nil:
		return adminapi.NoIndex, err
	}

	x.open.Store(x.ledger.Open())
	use(&x.ledger)
	return adminapi.IndexReady, nil
}

// exceedsBudget notes the size of a ledger, and reports whether it has more than its share of a budget
// that is used up.
func (s *Service) exceedsBudget(x *index) bool {
	own := int64(x.ledger.Len())
	x.entries.Store(own)

	s.mu.Lock()
	defer s.mu.Unlock()
	budget := s.parts.MemoryBytes / entryBytes
	if own*int64(len(s.indexes)) <= budget {
		return false
	}

	for _, other := range s.indexes {
		budget -= other.entries.Load()
	}
	return budget < 0
}

// drop frees a ledger that exceeds the budget.
func (s *Service) drop(x *index) {
	s.parts.Node.Events().Warn("too many dead letters to keep track of; the open ones are not counted, and each "+
		"list or retry reads both topics of the queue, until old dead letters are trimmed",
		"share_group", loglimit.Text(x.group), "topic", x.topic, "partition", x.partition.Partition, "entries", x.ledger.Len())

	x.tooLargeAt = x.ledger.Start(letterlog.Letters)
	x.ledger = letterlog.Ledger{}
	x.entries.Store(0)
	x.open.Store(-1)
}
