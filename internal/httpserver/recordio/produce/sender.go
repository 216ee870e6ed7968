package produce

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// These limit a batch that calls share, and one with the records of a single call. A larger record
// has a batch of its own.
const sharedBytesMax, batchBytesMax = 128 << 10, 1 << 20

// errEarlierRecord is why a sender stops at records that no batch can have stored.
var errEarlierRecord = errors.New("an earlier record of its partition has an unknown outcome")

// sender stores the records that one call has for one partition. It keeps their order by having
// only one part in flight, which always begins with the first record that has no result.
type sender struct {
	*production
	partition int32
	pending   []placement
	// known is the topic as of the latest lookup. It is stale after a failure.
	known *topic
	stale bool
	// movable means that the call has no other partition and has stored nothing, so the records can
	// follow the topic to another partition.
	movable bool
	// deadline is zero until the first step, and after each step that has given a record its result.
	deadline time.Time

	alone      bool // the next part shares no batch
	recordsMax int  // of the next part
	askedAgain bool // a batch has ended with errNoOriginal
	lastErr    error
	// obstacle is the message of the latest NOT_ENOUGH_REPLICAS, which has many causes.
	obstacle atomic.Pointer[string]
}

// step sends one part, or gives all pending records an error.
func (s *sender) step(ctx context.Context) {
	if s.deadline.IsZero() {
		s.deadline = s.writer.now().Add(deliveryTimeout)
	}
	ctx, cancel := context.WithDeadline(ctx, s.deadline)
	defer cancel()
	if err := ctx.Err(); err != nil {
		s.stop(cmp.Or(s.lastErr, fmt.Errorf("partition %d: %w", s.partition, adminclient.Simplify(err))))
		return
	}

	before := len(s.pending)
	sent := 0
	err := s.refresh(ctx)
	if err == nil {
		sent, err = s.post(ctx)
	}

	if len(s.pending) < before {
		s.deadline = time.Time{}
		s.movable = false
	}
	s.stale = err != nil

	switch {
	case err == nil:
		s.alone = false
		s.askedAgain = false
		s.lastErr = nil
		s.obstacle.Store(nil)
		s.recordsMax = min(2*s.recordsMax, len(s.records))
	case errors.Is(err, errSendAlone):
		if s.alone { // halving finds one bad record among many in few batches
			s.recordsMax = max(sent/2, 1)
		}
		s.alone = true
		s.askedAgain = s.askedAgain || errors.Is(err, errNoOriginal)
	case isFinal(err) || !recordclient.Pause(ctx):
		s.stop(err)
	default:
		s.lastErr = err
	}
}

// refresh brings s.known up to date, and returns a final error if the records cannot go to that
// topic.
func (s *sender) refresh(ctx context.Context) error {
	if !s.stale {
		return nil
	}
	t, err := s.writer.sharedLookUp(ctx, s.caller, s.known.Name, s.confirmed)
	if err != nil {
		return err
	}

	uncertain := slices.ContainsFunc(s.pending, func(e placement) bool { return e.uncertain })
	switch {
	case s.movable && !uncertain: // otherwise another partition could store a duplicate
		s.move(t)
	case t.ID != s.known.ID:
		return recordclient.ErrRecreated
	case uncertain && t.Keys != s.known.Keys: // the partition would not recognize a duplicate
		return fmt.Errorf("%w: %w", recordclient.ErrOutcomeUnknown, recordclient.ErrKeysChanged)
	}

	if err := t.CheckPartition(s.partition); err != nil {
		return err
	}
	s.known = t
	return nil
}

// move chooses the partition again, unless that would separate the records.
func (s *sender) move(t *topic) {
	choose := s.writer.partitioner(t)
	moved := slices.Clone(s.pending)
	for i := range moved {
		e := &moved[i]
		e.partition, e.anywhere = choose(&s.records[e.index])
		if e.partition != moved[0].partition {
			return
		}
	}

	s.partition = moved[0].partition
	s.pending = moved
}

// nextPart returns the first pending records that fit a batch, their route, and their size in
// bytes. The part is empty if the first record has got an error instead.
func (s *sender) nextPart() (p *part, to route, size int) {
	t := s.known
	to = route{
		caller:    s.caller.Identity,
		topic:     t.Name,
		partition: partitionID{t.ID, s.partition},
		leader:    t.Leaders[s.partition],
		keys:      t.Keys,
	}

	count := 0
	limit := min(t.batching.BytesMax, batchBytesMax) - batch.HeaderSize
	for _, e := range s.pending[:min(s.recordsMax, len(s.pending))] {
		r := &s.records[e.index]
		keyed := len(r.dedupKey(t.Keys)) > 0
		own := r.size(t.Keys)

		// The first record is taken even if it exceeds the limit, so that the partition decides on
		// it.
		if r.checkKey(t) != nil || count > 0 && size+own > limit {
			break
		}

		count++
		size += own
		to.keyed = to.keyed || keyed
		to.unkeyed = to.unkeyed || !keyed
		to.nullKey = to.nullKey || r.Key == nil
	}

	p = &part{
		postings:      make([]posting, count),
		obstacle:      &s.obstacle,
		wantsOriginal: !s.askedAgain,
	}
	for i, e := range s.pending[:count] {
		p.postings[i] = posting{Record: &s.records[e.index], part: p}
	}
	return p, to, size
}

// post adds a part to the next batch of its route, and waits for the outcome. It returns the number
// of records in the part, and the most severe error of those that remain pending.
func (s *sender) post(ctx context.Context) (sent int, err error) {
	p, to, size := s.nextPart()
	if len(p.postings) == 0 { // the topic's settings have changed since the plan
		first := s.pending[0].index
		s.results[first].Err = s.records[first].checkKey(s.known)
		s.pending = s.pending[1:]
		return 0, nil
	}

	limit := min(s.known.batching.BytesMax, sharedBytesMax) - batch.HeaderSize
	keysForbidSharing := to.keyed && to.unkeyed
	if s.alone || size > limit || keysForbidSharing {
		to.alone = true
		limit = 0
	}

	taken := s.writer.batches.do(ctx, to, p, size, limit, func(ctx context.Context, seal func() []*part) {
		parts := sync.OnceValue(seal)
		d := delivery{
			writer:   s.writer,
			caller:   s.caller,
			to:       to,
			postings: sync.OnceValue(func() []*posting { return postingsOf(parts()) }),
		}
		d.run(ctx)
		for _, p := range parts() {
			p.done.Store(true)
		}
	})

	sent = len(p.postings)
	switch {
	case p.done.Load():
		return sent, s.takeResults(p)
	case taken:
		for i := range sent {
			s.pending[i].uncertain = true
		}
		return sent, fmt.Errorf("%w: partition %d: %w", recordclient.ErrOutcomeUnknown, s.partition, adminclient.Simplify(ctx.Err()))
	}
	return sent, fmt.Errorf("partition %d: wait for earlier records: %w", s.partition, adminclient.Simplify(ctx.Err()))
}

// takeResults takes the results of a finished part. It returns the most severe error of the records
// that remain pending.
func (s *sender) takeResults(p *part) (worst error) {
	// The loop runs backward, so that the records that remain can move up to the unsent ones in
	// place.
	rest := len(p.postings)
	for i := rest - 1; i >= 0; i-- {
		e := s.pending[i]
		result := p.postings[i].result
		err := result.Err
		if err != nil {
			e.uncertain = e.uncertain || errors.Is(err, recordclient.ErrOutcomeUnknown)
			if e.uncertain || !isOwnFault(err) {
				rest--
				s.pending[rest] = e
				if worst == nil || err != worst && severity(err) >= severity(worst) {
					worst = err
				}
				continue
			}
		}

		result.Deduplicated = s.deduplicated(e)
		s.results[e.index] = result
	}

	s.pending = s.pending[rest:]
	return worst
}

// deduplicated returns Result.Deduplicated.
func (s *sender) deduplicated(e placement) bool {
	return !e.anywhere && len(s.records[e.index].dedupKey(s.known.Keys)) > 0
}

// isOwnFault reports whether a record's error says nothing about the other records.
func isOwnFault(err error) bool { return errors.Is(err, recordclient.ErrKeyConflict) || isInvalid(err) }

// isInvalid reports whether a partition has rejected a batch for the content of some records.
func isInvalid(err error) bool {
	return errors.Is(err, kerr.InvalidRecord) || errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.InvalidTimestamp)
}

// severity orders errors by what a sender does next: go on at once, pause, or stop.
func severity(err error) int {
	switch {
	case errors.Is(err, errSendAlone):
		return 0
	case !isFinal(err):
		return 1
	}
	return 2
}

// stop gives all pending records an error, after the last step has failed with err.
func (s *sender) stop(err error) {
	if _, rejected := errors.AsType[adminclient.CodedError](err); !rejected && s.obstacle.Load() != nil {
		err = fmt.Errorf("%w; last rejection: %s", err, *s.obstacle.Load())
	}

	unknown := fmt.Errorf("%w: %w", recordclient.ErrOutcomeUnknown, err)
	if errors.Is(err, recordclient.ErrOutcomeUnknown) {
		unknown = err
	}

	others := err
	switch {
	case errors.Is(err, recordclient.ErrOutcomeUnknown) || isOwnFault(err):
		others = fmt.Errorf("%w: %w", ErrNotStored, errEarlierRecord)
	case !isFinal(err):
		others = fmt.Errorf("%w: %w", ErrNotStored, err)
	}

	for _, e := range s.pending {
		s.results[e.index].Err = others
		if e.uncertain {
			s.results[e.index] = Result{Err: unknown, Deduplicated: s.deduplicated(e)}
		}
	}
	s.pending = nil
}
