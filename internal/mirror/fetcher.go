package mirror

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/mirror/mirrorrules"
	"github.com/oncemq/oncemq/internal/recordclient"
)

const (
	// A stream cannot join a fetch that is in flight. So a fetch waits only for shortPoll while a
	// partition is being checked, or is left out because its sender is full.
	longPoll  = 500 * time.Millisecond
	shortPoll = 50 * time.Millisecond
	// partitionBytesMin is the least that a partition may take of a response. Kafka sends a part of
	// the batch that exceeds the limit, which is wasted.
	partitionBytesMin = 2 << 20
	// heldBytesMax limits the batches that the converters of a fetcher hold back.
	heldBytesMax = 32 << 20
	// fetcherIdleTime is how long a fetcher without streams keeps its connection.
	fetcherIdleTime = time.Minute
	// rowBytes is about the memory of one partition of a response, apart from its batches.
	rowBytes = 256
)

// lane identifies a fetcher.
type lane struct {
	address string // of the broker
	// slow is 0 for the broker's main fetcher, whose streams share each fetch. The fetchers from 1 to
	// slowConnections read one stream at a time: those whose records the broker has withheld, until
	// they have caught up.
	slow int
}

// fetcher reads streams whose source one broker leads, and passes their batches to the senders.
// It has a client of its own, because a long poll would block the fetches of the checks.
type fetcher struct {
	lane
	flow     *flow
	client   *kgo.Client
	session  session
	patience patience  // only for a slow fetcher
	wake     signal    // see reconsider
	streams  []*stream // in the order of the next full fetch
	// outdated means that the session's streams are no longer those to read, or not in that order.
	outdated bool
}

// fetcherAt returns a fetcher, and starts it if necessary. The caller holds f.mu.
func (f *flow) fetcherAt(ctx context.Context, l lane) (*fetcher, error) {
	if r := f.fetchers[l]; r != nil {
		return r, nil
	}

	client, err := f.clusters.source.connectTo(l.address)
	if err != nil {
		return nil, err
	}

	r := &fetcher{lane: l, flow: f, client: client, wake: newSignal()}
	r.session.source = f.clusters.source
	r.session.node = client.SeedBrokers()[0]
	if l.slow == 0 {
		r.session.state = new(recordclient.Session)
	}

	f.fetchers[l] = r
	f.workers.Go(func() { r.run(ctx) })
	return r, nil
}

// add gives the fetcher a stream. The caller holds the flow's mutex.
func (r *fetcher) add(s *stream) {
	s.fetcher = r
	r.streams = append(r.streams, s)
	r.reconsider()
}

// reconsider makes the fetcher choose its streams again. The caller holds the flow's mutex.
func (r *fetcher) reconsider() {
	r.outdated = true
	r.wake.send()
}

func (r *fetcher) run(ctx context.Context) {
	defer r.client.Close()

	for ctx.Err() == nil {
		if wait := r.prepare(); len(r.session.streams) > 0 {
			r.fetch(ctx, wait)
			continue
		}

		woken := r.wake.wait(ctx, fetcherIdleTime)
		if !woken && r.retire() {
			return
		}
	}
}

// prepare gives the session the streams whose senders have room, and returns how long their fetch
// may wait.
func (r *fetcher) prepare() (wait time.Duration) {
	r.flow.mu.Lock()
	defer r.flow.mu.Unlock()

	if r.outdated {
		r.outdated = false
		r.streams = slices.DeleteFunc(r.streams, (*stream).ended)
		ready := slices.DeleteFunc(slices.Clone(r.streams), func(s *stream) bool { return s.sender.full() })
		if r.slow > 0 {
			ready = ready[:min(len(ready), 1)]
		}
		r.session.restart(ready)
	}

	switch {
	case r.slow > 0:
		return r.patience.wait(r.flow.cfg.Timeout)
	case len(r.session.streams) < len(r.streams) || r.flow.checking > 0:
		return shortPoll
	}
	return longPoll
}

// retire removes the fetcher from its flow, unless it has streams.
func (r *fetcher) retire() bool {
	r.flow.mu.Lock()
	defer r.flow.mu.Unlock()

	if len(r.streams) > 0 {
		return false
	}
	delete(r.flow.fetchers, r.lane)
	return true
}

func (r *fetcher) fetch(ctx context.Context, wait time.Duration) {
	began := r.flow.cfg.Now()
	got := r.session.fetch(ctx, wait)
	streams, reads := got.streams, got.reads
	if ctx.Err() != nil {
		return
	}
	exhausted := r.slow > 0 && r.patience.observe(&reads[0], r.flow.cfg.Now().Sub(began), r.flow.cfg.Timeout)

	mirrored := make([][]mirrorrules.MirroredBatch, len(streams))
	held := 0
	progressed := false
	for i, s := range streams {
		read := &reads[i]
		if read.Err == nil {
			mirrored[i], read.Err = s.converter.Add(read.Response)
		}

		// Nothing is held back from a source that fails or has no more to give.
		held += s.converter.HeldBytes()
		if read.Err != nil || got.size == 0 || held > heldBytesMax {
			mirrored[i] = append(mirrored[i], s.converter.Flush()...)
		}

		moved := s.converter.Next() != read.Offset
		if moved {
			r.session.moved = append(r.session.moved, s)
		}
		progressed = progressed || moved || read.Err != nil
	}

	r.flow.mu.Lock()
	r.deliver(streams, reads, mirrored, got.size+rowBytes*len(reads))
	if r.slow > 0 {
		r.endSlowTurn(ctx, streams[0], exhausted)
	} else {
		if got.needsTurns() {
			r.reorder(streams, reads)
		}
		r.divert(ctx, streams, reads)
	}
	r.flow.mu.Unlock()

	// A broker that neither waits nor returns anything new must not cause a busy loop.
	if !progressed && r.flow.cfg.Now().Sub(began) < wait/2 {
		delay.Sleep(ctx, retryPauseMin)
	}
}

// deliver queues the batches of a response that takes up size bytes of memory. It and the functions
// below need the flow's mutex.
func (r *fetcher) deliver(streams []*stream, reads []read, mirrored [][]mirrorrules.MirroredBatch, size int) {
	f := r.flow
	senders := make(map[*sender]bool)
	for i, s := range streams {
		if s.ended() {
			continue
		}
		if len(mirrored[i]) > 0 {
			s.sender.enqueue(s, mirrored[i])
			senders[s.sender] = true
		}

		read := &reads[i]
		if read.Err != nil {
			s.verified = false
			f.fail(s.partition, read.Err)
			continue
		}

		s.sourceEnd = batch.Offset(read.Response.HighWatermark)
		s.lastStable = batch.Offset(read.Response.LastStableOffset)
		if s.converter.Next() == read.Offset && s.pendingBatches == 0 && read.Offset >= s.lastStable {
			f.recovered(s.partition)
		}
	}

	// Any one batch keeps the whole response in memory.
	for sender := range senders {
		sender.charge(size)
	}
}

// needsTurns reports whether a stream that is still behind may have lost its room to others.
func (got fetched) needsTurns() bool {
	for i, s := range got.streams {
		if !s.ended() && !s.caughtUp() && (got.crowded || s.converter.Next() == got.reads[i].Offset) {
			return true
		}
	}
	return false
}

// reorder sets the order of the next fetch, in which the broker fills the response. That fetch is a
// full one, because within a session the broker chooses the order.
//
// A stream goes to the end only if it is still behind after a full share of a response. So the
// streams that keep up drift to the front, and those with a backlog take turns in the remaining room.
// One stream that got nothing comes first, because only there may a batch exceed the limits.
//
// The turns are those of topics, or a backlog in a thousand partitions would leave the other topics a
// thousandth of the link.
func (r *fetcher) reorder(streams []*stream, reads []read) {
	const first, last = -1, 1
	r.outdated = true

	places := make(map[*stream]int)
	starved := false
	for i, s := range streams {
		read := &reads[i]
		switch {
		case s.ended() || s.caughtUp() || read.Withheld():
		case s.converter.Next() == read.Offset:
			if !starved {
				places[s] = first
			}
			starved = true
		case read.Response.First || len(read.Response.RecordBatches) >= read.BytesMax/2:
			places[s] = last
		}
	}
	slices.SortStableFunc(r.streams, func(a, b *stream) int { return places[a] - places[b] })

	rounds := make(map[*stream]int)
	behind := make(map[string]int) // by topic
	for _, s := range r.streams {
		if !s.ended() && !s.caughtUp() {
			rounds[s] = behind[s.at.Topic]
			behind[s.at.Topic]++
		}
	}
	slices.SortStableFunc(r.streams, func(a, b *stream) int { return rounds[a] - rounds[b] })
}

// divert passes the streams whose records the broker has withheld to the slow fetchers.
func (r *fetcher) divert(ctx context.Context, streams []*stream, reads []read) {
	slowTopics := make(map[string]bool)
	for i, s := range streams {
		// Later partitions of that topic may have had no room, but are probably as slow.
		read := &reads[i]
		alike := slowTopics[s.at.Topic] && read.Behind() && len(read.Response.RecordBatches) == 0
		if s.ended() || !read.Withheld() && !alike {
			continue
		}

		const message = "source is slow to return records; reading them separately"
		if r.flow.mayLog(message + s.at.Topic) {
			r.flow.cfg.Logger.Info(message, "topic", s.at.Topic, "partition", s.at.Partition, "offset", read.Offset)
		}
		slowTopics[s.at.Topic] = true
		r.pass(ctx, s, r.shortestSlowLane())
	}
}

func (r *fetcher) shortestSlowLane() (shortest lane) {
	fewest := math.MaxInt
	for slow := 1; slow <= slowConnections; slow++ {
		l := lane{address: r.address, slow: slow}
		streams := 0
		if other := r.flow.fetchers[l]; other != nil {
			streams = len(other.streams)
		}

		if streams < fewest {
			shortest = l
			fewest = streams
		}
	}
	return shortest
}

// endSlowTurn gives the next stream its turn. exhausted means that the longest wait was in vain.
func (r *fetcher) endSlowTurn(ctx context.Context, s *stream, exhausted bool) {
	if s.ended() {
		return
	}

	// The stream goes on, because a check would only add another slow read.
	if exhausted {
		s.fault = r.flow.clusters.source.failed("fetch from", errWithheld)
		r.flow.logRetry(s.partition)
	}

	next := r.lane
	if s.caughtUp() {
		next.slow = 0
	}
	r.pass(ctx, s, next)
}

// pass moves a stream to the end of a fetcher's streams. This goroutine must not use its converter
// afterward.
func (r *fetcher) pass(ctx context.Context, s *stream, to lane) {
	r.streams = slices.DeleteFunc(r.streams, func(other *stream) bool { return other == s })
	r.outdated = true

	next, err := r.flow.fetcherAt(ctx, to)
	if err != nil {
		r.flow.fail(s.partition, err)
		return
	}
	next.add(s)
}
