package producer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

const (
	// A send refreshes a keyView in the background once it is keysRefreshAge old, or
	// metadata.max.age.ms if that is less. At keysStaleFactor times that age, sends wait for it.
	keysRefreshAge  = 5 * time.Second
	keysStaleFactor = 3
	// keysTimeout limits the request for the settings, so that another broker is asked in time.
	keysTimeout = 4 * time.Second
	// endsTimeout limits the wait for the high watermarks, which the producer can do without.
	endsTimeout = time.Second
	// endsTrustAge is how long offsets are trusted not to fall, which they do when an operator gives
	// up acknowledged records.
	endsTrustAge = time.Minute
)

// keyView is what the producer knew at one time of a topic with dedup.by. A record keeps the
// view that was current when it was sent. Producer.mu guards ends, and the rest never changes.
type keyView struct {
	header string
	// noHeader says why a record cannot have an IdempotencyKey. It is set only with FindDuplicates.
	noHeader   error
	topicScope bool // dedup.scope=topic
	topicID    [16]byte
	taken      time.Time
	// ends has, for each partition, an offset below which the log is committed. No record that has
	// this view and is not finished yet can be stored below it.
	ends []int64
}

// check returns an error if a record cannot have that IdempotencyKey.
func (v *keyView) check(key string) error {
	// The broker would reject the record's whole batch, which fails the records behind it too.
	if v.noHeader == nil && v.topicScope && len(key) > wire.TopicKeyBytesMax {
		return withReason(kerr.InvalidRecord,
			fmt.Sprintf("the idempotency key has %d bytes, and dedup.scope=topic allows %d", len(key), wire.TopicKeyBytesMax))
	}
	return v.noHeader
}

// describes reports whether ends has an offset for p that can be trusted. v may be nil.
func (v *keyView) describes(p *partition, now time.Time) bool {
	return v != nil && v.topicID == p.topic.id && int(p.index) < len(v.ends) && now.Sub(v.taken) <= endsTrustAge
}

// keyLookup is the lookup of a keyView.
type keyLookup struct {
	lookup
	view *keyView // valid once done is closed without an error
}

// awaitKeys returns a recent view of a topic, or an error if the topic would ignore idempotency
// keys. It blocks until deadline at most.
func (p *Producer) awaitKeys(ctx context.Context, name string, deadline time.Time) (*keyView, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if view := p.keyViews[name]; view != nil {
		age, refreshAge := time.Since(view.taken), min(keysRefreshAge, p.config.MetadataAge)
		if age >= refreshAge {
			_, _ = p.startKeyLookup(name) // admit meets the same errors
		}
		if age < keysStaleFactor*refreshAge {
			return view, nil
		}
	}
	ctx, cancel := context.WithDeadlineCause(ctx, deadline, errMaxBlock)
	defer cancel()
	var l *keyLookup
	err := p.retryLookup(ctx, name, "the topic's dedup.by", func() (_ *lookup, err error) {
		if l, err = p.startKeyLookup(name); err != nil {
			return nil, err
		}
		return &l.lookup, nil
	})
	if err != nil {
		return nil, err
	}
	return l.view, nil
}

// optionalView returns a recent view of a topic if FindDuplicates is set, or nil. Only
// Metadata.Duplicate depends on that view, so a failure fails no record and is not tried again.
func (p *Producer) optionalView(ctx context.Context, name string) *keyView {
	if !p.options.FindDuplicates || p.viewFailed.Load() {
		return nil
	}
	view, err := p.awaitKeys(ctx, name, time.Now().Add(min(keysTimeout, p.config.MaxBlock)))
	if err != nil {
		p.viewFailed.Store(true)
	}
	return view
}

// startKeyLookup is startLookup for a keyView. p.mu must be held.
func (p *Producer) startKeyLookup(name string) (*keyLookup, error) {
	if p.closing.Err() != nil {
		return nil, ErrClosed
	}
	if l := p.keyLookups[name]; l != nil {
		return l, nil
	}
	l := &keyLookup{lookup: lookup{calls: p.sender.calls, done: make(chan struct{})}}
	p.keyLookups[name] = l
	refresh := p.keyViews[name] != nil
	p.sender.background.Go(func() {
		defer close(l.done)
		l.view, l.err = p.loadKeyView(l.calls, name)
		if p.adoptKeyView(name, l) && !l.view.topicScope {
			p.warnOfResize(name, len(l.view.ends))
		}
		if refresh && l.err != nil && !errors.Is(l.err, ErrKeyIgnored) {
			p.pauseRefresh()
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.keyLookups, name)
	})
	return l, nil
}

func (p *Producer) warnOfResize(name string, partitions int) {
	if p.options.OnResize != nil {
		p.options.OnResize(partitions)
		return
	}
	p.options.Logger.Warn("partition count changed; a record that is sent again can be stored twice without dedup.scope=topic",
		"client_id", p.config.ClientID, "topic", name, "partitions", partitions)
}

// pauseRefresh delays the end of a failed refresh, because the next send starts another.
func (p *Producer) pauseRefresh() {
	pause, cancel := context.WithTimeout(p.closing, max(p.sender.backoff(1), lookupPauseMin))
	defer cancel()
	<-pause.Done()
}

// adoptKeyView applies the result of a lookup, and reports whether the partition count has changed.
func (p *Producer) adoptKeyView(name string, l *keyLookup) (resized bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch old := p.keyViews[name]; {
	case l.err == nil:
		p.keyViews[name] = l.view
		return old != nil && len(old.ends) != len(l.view.ends)
	case errors.Is(l.err, ErrKeyIgnored):
		delete(p.keyViews, name)
	}
	return false
}

// loadKeySettings returns a view with only the topic's settings. Unless FindDuplicates is set, the
// topic must have dedup.by=header.
func (p *Producer) loadKeySettings(ctx context.Context, name string) (*keyView, error) {
	settings, err := describeTopic(ctx, p.sender.kafka, name, keysTimeout, producerconfig.DedupBy, producerconfig.DedupHeader, producerconfig.DedupScope)
	view := &keyView{topicScope: settings[producerconfig.DedupScope] == "topic"}
	switch {
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		return nil, fmt.Errorf("%w: the topic does not exist; run `oncemq topic create %s --idempotency-keys`: %w", ErrKeyIgnored, name, err)
	case clientsecurity.Denied(err):
		return nil, producerconfig.KeysDenied(name, p.config.Security, err)
	case err != nil:
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	view.header, err = producerconfig.KeyHeader(name, settings[producerconfig.DedupBy], settings[producerconfig.DedupHeader])
	if p.options.FindDuplicates { // the records without an IdempotencyKey need the view
		view.noHeader, err = err, nil
	}
	return view, err
}

// loadKeyView asks the brokers about a topic, without creating it.
func (p *Producer) loadKeyView(ctx context.Context, name string) (view *keyView, err error) {
	if view, err = p.loadKeySettings(ctx, name); err != nil {
		return nil, err
	}
	metadata, err := topicMetadata(ctx, p.sender.kafka, name, false)
	if err != nil {
		return nil, err
	}

	// The records that get this view must be partitioned by the same metadata.
	p.mu.Lock()
	p.sender.updateTopic(p.sender.topics[name], metadata)
	p.sender.dispatch()
	p.mu.Unlock()

	view.topicID, view.ends = metadata.TopicID, highWatermarks(ctx, p.sender.kafka, name, len(metadata.Partitions))
	view.taken = time.Now()
	return view, nil
}

// highWatermarks returns the high watermark of each partition, or 0 if it is not known in time.
func highWatermarks(ctx context.Context, client *kgo.Client, name string, partitions int) []int64 {
	const latest = -1
	ctx, cancel := context.WithTimeout(ctx, endsTimeout)
	defer cancel()
	request := kmsg.NewPtrListOffsetsRequest()
	request.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: name}}
	for i := range partitions {
		partition := kmsg.NewListOffsetsRequestTopicPartition()
		partition.Partition, partition.Timestamp = int32(i), latest
		request.Topics[0].Partitions = append(request.Topics[0].Partitions, partition)
	}
	ends := make([]int64, partitions)
	for _, shard := range client.RequestSharded(ctx, request) {
		response, ok := shard.Resp.(*kmsg.ListOffsetsResponse)
		if shard.Err != nil || !ok || len(response.Topics) != 1 {
			continue
		}
		for _, partition := range response.Topics[0].Partitions {
			if partition.ErrorCode == 0 && partition.Partition >= 0 && int(partition.Partition) < partitions {
				ends[partition.Partition] = partition.Offset
			}
		}
	}
	return ends
}
