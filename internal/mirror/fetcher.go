package mirror

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/mirror/mirrorrules"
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

// fetcher reads the streams whose source one broker leads, and passes their batches to the senders.
// It has a client of its own, because a long poll would block the fetches of the checks.
type fetcher struct {
	flow    *flow
	address string
	client  *kgo.Client
	pace    pace
	wake    signal    // a stream was added, or a sender has room
	streams []*stream // those that were served last are at the end
}

// fetcherAt returns the fetcher for a broker, and starts it if necessary. The caller holds f.mu.
func (f *flow) fetcherAt(ctx context.Context, address string) (*fetcher, error) {
	if r := f.fetchers[address]; r != nil {
		return r, nil
	}

	options := append(slices.Clip(f.clusters.source.options), kgo.SeedBrokers(address))
	client, err := kgo.NewClient(options...)
	if err != nil {
		return nil, fmt.Errorf("create a client for the source's broker at %q: %w", address, err)
	}

	r := &fetcher{flow: f, address: address, client: client, wake: newSignal()}
	f.fetchers[address] = r
	f.workers.Go(func() { r.run(ctx) })
	return r, nil
}

func (r *fetcher) run(ctx context.Context) {
	defer r.client.Close()

	for ctx.Err() == nil {
		streams, wait := r.ready()
		if len(streams) > 0 {
			r.fetch(ctx, streams, wait)
			continue
		}

		woken := r.wake.wait(ctx, fetcherIdleTime)
		if !woken && r.retire() {
			return
		}
	}
}

// ready returns the streams whose senders have room, and how long their fetch may wait.
func (r *fetcher) ready() (streams []*stream, wait time.Duration) {
	r.flow.mu.Lock()
	defer r.flow.mu.Unlock()

	r.streams = slices.DeleteFunc(r.streams, (*stream).ended)
	streams = slices.DeleteFunc(slices.Clone(r.streams), func(s *stream) bool { return s.sender.full() })
	if len(streams) < len(r.streams) || r.flow.checking > 0 {
		return streams, shortPoll
	}
	return streams, longPoll
}

// retire removes the fetcher from its flow, unless it has streams.
func (r *fetcher) retire() bool {
	r.flow.mu.Lock()
	defer r.flow.mu.Unlock()

	if len(r.streams) > 0 {
		return false
	}
	delete(r.flow.fetchers, r.address)
	return true
}

func (r *fetcher) fetch(ctx context.Context, streams []*stream, wait time.Duration) {
	bytesMax := max(fetchBytesMax/len(streams), partitionBytesMin)
	reads := make([]read, len(streams))
	for i, s := range streams {
		reads[i] = read{at: s.at, id: s.sourceID, epoch: s.sourceEpoch, offset: s.converter.Next(), bytesMax: bytesMax}
	}

	began := r.flow.cfg.Now()
	size := r.flow.clusters.source.fetch(ctx, r.client.SeedBrokers()[0], &r.pace, reads, wait)
	if ctx.Err() != nil {
		return
	}

	mirrored := make([][]mirrorrules.MirroredBatch, len(streams))
	held := 0
	progressed := false
	for i, s := range streams {
		read := &reads[i]
		if read.err == nil {
			mirrored[i], read.err = s.converter.Add(read.response)
		}

		// Nothing is held back from a source that fails or has no more to give.
		held += s.converter.HeldBytes()
		if read.err != nil || size == 0 || held > heldBytesMax {
			mirrored[i] = append(mirrored[i], s.converter.Flush()...)
		}
		progressed = progressed || read.err != nil || s.converter.Next() != read.offset
	}

	r.deliver(streams, reads, mirrored, size+rowBytes*len(reads))

	// A broker that neither waits nor returns anything new must not cause a busy loop.
	if !progressed && r.flow.cfg.Now().Sub(began) < wait/2 {
		sleep(ctx, retryPauseMin)
	}
}

// deliver queues the batches of a response that takes up size bytes of memory.
func (r *fetcher) deliver(streams []*stream, reads []read, mirrored [][]mirrorrules.MirroredBatch, size int) {
	f := r.flow
	f.mu.Lock()
	defer f.mu.Unlock()

	senders := make(map[*sender]bool)
	served := make(map[*stream]bool)
	for i, s := range streams {
		if s.ended() {
			continue
		}
		if len(mirrored[i]) > 0 {
			s.sender.enqueue(s, mirrored[i])
			senders[s.sender] = true
		}

		read := &reads[i]
		if read.err != nil {
			s.verified = false
			f.fail(s.partition, read.err)
			continue
		}

		s.sourceEnd = batch.Offset(read.response.HighWatermark)
		s.lastStable = batch.Offset(read.response.LastStableOffset)
		if s.converter.Next() != read.offset {
			served[s] = true
		} else if s.pendingBatches == 0 && read.offset >= s.lastStable {
			f.recovered(s.partition)
		}
	}

	// Any one batch keeps the whole response in memory.
	for sender := range senders {
		sender.charge(size)
	}

	// A broker fills the response in the order of the request, so the streams take turns.
	r.streams = slices.DeleteFunc(r.streams, func(s *stream) bool { return served[s] })
	for _, s := range streams {
		if served[s] {
			r.streams = append(r.streams, s)
		}
	}
}
