package consume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/recordfilter"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

const (
	// reportedMax limits the records that are reported with each outcome in a loglimit.Interval.
	reportedMax = 10

	// registryWaitMax limits the wait for an unavailable registry. It is longer than the 10 s for
	// which the decoder remembers a failure, and shorter than a group's rebalance timeout.
	registryWaitMax = 15 * time.Second
	registryRetry   = 100 * time.Millisecond
)

// selector applies a selection, and reports the records for which that fails. It belongs to the
// goroutine that prints.
type selector struct {
	selection
	reporter *cmdutil.Reporter
	now      func() time.Time
	limiter  loglimit.Limiter
	// keySources is by topic, and is read only for a header condition.
	keySources map[string]wire.KeySource

	record  *kgo.Record                               // the one being matched
	headers func(yield func(name, value []byte) bool) // yields the headers of record
	name    []byte                                    // reused buffer for a header's name

	skipped   int64 // records that the filter could not examine
	undecoded int64 // records that were printed with a key or value that could not be decoded
	// unfiltered counts the records that the filter could not examine for lack of a schema. They
	// do not change the exit code, since binary data can look the same.
	unfiltered int64
}

func newSelector(chosen selection, n *cmdutil.Reporter, now func() time.Time) *selector {
	s := &selector{selection: chosen, reporter: n, now: now, limiter: loglimit.Limiter{Lines: reportedMax}}
	s.headers = func(yield func(name, value []byte) bool) {
		for _, h := range s.record.Headers {
			s.name = append(s.name[:0], h.Key...)
			if !yield(s.name, h.Value) {
				return
			}
		}
	}
	return s
}

// readKeySources finds the topics that accept the header of their idempotency key in any case.
func (s *selector) readKeySources(ctx context.Context, client kmsg.Requestor, topics []string) (err error) {
	if s.filter != nil && s.filter.HasHeaders() {
		s.keySources, err = readKeySources(ctx, client, topics)
	}
	return err
}

// readKeySources returns where each topic has its idempotency keys. Other brokers ignore the question.
func readKeySources(ctx context.Context, client kmsg.Requestor, topics []string) (map[string]wire.KeySource, error) {
	req := kmsg.NewPtrMetadataRequest()
	for _, topic := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &topic})
	}
	wire.RequestKeySources(req, false)
	limited, cancel := context.WithTimeout(ctx, cmdutil.RequestTimeout)
	defer cancel()
	resp, err := adminclient.Hedged(limited, func(ctx context.Context) (*kmsg.MetadataResponse, error) {
		attempt := *req // the client sets the version
		return attempt.RequestWith(ctx, client)
	})
	if ctx.Err() != nil {
		return nil, cmdutil.ErrInterrupted
	}
	if err != nil {
		return nil, fmt.Errorf("get the idempotency key settings: %w", err)
	}

	sources := make(map[string]wire.KeySource)
	for i := range resp.Topics {
		topic := &resp.Topics[i]
		name := *cmp.Or(topic.Topic, new(""))
		if err := kerr.ErrorForCode(topic.ErrorCode); err != nil {
			return nil, fmt.Errorf("get the idempotency key settings of topic %s: %w", name, err)
		}
		sources[name] = wire.KeySourceOf(topic)
	}
	return sources, nil
}

// examined is what a selector has found out about a record.
type examined struct {
	matches    bool
	key, value *recordjson.Decoded // nil: not in the wire format
}

// examine matches r and, if it matches, decodes it. An error means that the registry has stayed
// unavailable or that ctx has ended. The run must then stop before r, which a later run can read.
func (s *selector) examine(ctx context.Context, r *kgo.Record) (examined, error) {
	e, err := s.tryPatiently(ctx, r)
	switch {
	case err == nil:
	case errors.Is(err, schemaregistry.ErrUnavailable) || ctx.Err() != nil:
		return e, fmt.Errorf("stopped before %s: %w", placeOf(r), err)
	case e.matches:
		s.undecoded++
		s.report(r, "is printed as stored", err)
	default:
		s.skipped++
		s.report(r, "is skipped", err)
	}
	return e, nil
}

// tryPatiently repeats try while the registry is unavailable, for at most registryWaitMax.
func (s *selector) tryPatiently(ctx context.Context, r *kgo.Record) (examined, error) {
	e, err := s.try(ctx, r)
	if errors.Is(err, schemaregistry.ErrUnavailable) {
		s.report(r, "is waiting", err)
		deadline := s.now().Add(registryWaitMax)
		for errors.Is(err, schemaregistry.ErrUnavailable) && ctx.Err() == nil && s.now().Before(deadline) {
			if delay.Sleep(ctx, registryRetry) {
				e, err = s.try(ctx, r)
			}
		}
	}
	return e, err
}

// try is one attempt of examine. An unavailable registry takes precedence over other errors.
func (s *selector) try(ctx context.Context, r *kgo.Record) (e examined, err error) {
	s.record = r
	if e.matches, err = s.match(ctx, r); !e.matches || s.decoder == nil {
		return e, err
	}
	encoded := schemaregistry.NewRecord(r.Topic, r.Key, r.Value, s.headers)
	var keyErr, valueErr error
	e.key, keyErr = recordjson.Decode(ctx, s.decoder, encoded.Key)
	e.value, valueErr = recordjson.Decode(ctx, s.decoder, encoded.Value)
	switch {
	case valueErr != nil && !errors.Is(keyErr, schemaregistry.ErrUnavailable):
		return e, fmt.Errorf("decode value: %w", valueErr)
	case keyErr != nil:
		return e, fmt.Errorf("decode key: %w", keyErr)
	}
	return e, nil
}

func (s *selector) match(ctx context.Context, r *kgo.Record) (bool, error) {
	if s.filter == nil {
		return true, nil
	}
	matches, err := s.filter.Match(ctx, recordfilter.Record{
		Topic:     r.Topic,
		Key:       r.Key,
		Value:     r.Value,
		Headers:   s.headers,
		KeySource: s.keySources[r.Topic],
	})
	if !errors.Is(err, recordfilter.ErrNoDecoder) {
		return matches, err
	}
	s.unfiltered++
	if s.unfiltered == 1 {
		s.reporter.Printf("warning: %s seems to be in a schema registry's wire format; pass --schema-registry to filter it as decoded", placeOf(r))
	}
	return false, nil
}

func (s *selector) report(r *kgo.Record, outcome string, why error) {
	if _, ok := s.limiter.AllowKey(s.now(), outcome); ok {
		s.reporter.Printf("%s %s: %v", placeOf(r), outcome, cmdutil.WithSchemaAdvice(why))
	}
}

// incomplete returns an error with the totals of the records that have failed, or nil. It warns
// of those that lacked a schema, if there were more than the one that it has named.
func (s *selector) incomplete() (err error) {
	if s.unfiltered > 1 {
		s.reporter.Printf("warning: skipped %s that could not be examined without a schema and may match", cmdutil.FormatRecords(s.unfiltered))
	}
	if s.skipped > 0 {
		err = fmt.Errorf("skipped %s that could not be examined and may match", cmdutil.FormatRecords(s.skipped))
	}
	if s.undecoded > 0 {
		err = errors.Join(err, fmt.Errorf("printed %s that could not be decoded", cmdutil.FormatRecords(s.undecoded)))
	}
	return err
}

func placeOf(r *kgo.Record) string { return fmt.Sprintf("%s/%d @ %d", r.Topic, r.Partition, r.Offset) }
