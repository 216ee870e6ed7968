package queue

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/recordclient"
)

const (
	// batchBytes limits a batch of several retries. A larger record goes alone, and is compressed.
	batchBytes = 512 << 10
	codecZstd  = 4
)

// Selection says which dead letters to retry.
type Selection struct {
	// Positions is empty for all dead letters that the group has when the retry begins.
	Positions []Position
	// Topics limits all dead letters to those of records from these topics. Without it, the topics are
	// those that the group is known to read, and the other dead letters get the status OtherTopic.
	Topics []string
	// Force also retries those with the status Uncertain.
	Force bool
	// DryRun only reports the dead letters.
	DryRun bool
}

// Fails reports whether a dead letter that Retry has reported makes it a failure. One without its
// record can never be retried, so it would make every later run for all of them fail. Retry warns of
// those instead.
func (s Selection) Fails(l Letter) bool {
	return l.Problem != "" && (l.Status != NoRecord || len(s.Positions) > 0)
}

// Tally counts the dead letters that Retry has reported.
type Tally struct {
	DryRun bool

	// Due counts those that are retried now, or would be without DryRun.
	Due, Earlier, Skipped int64
	// Topics divides Due by the topics of the records.
	Topics map[string]int64
}

// Add counts one dead letter.
func (t *Tally) Add(l Letter) {
	switch {
	case l.Sent || l.Status == Failed:
		if t.Topics == nil {
			t.Topics = make(map[string]int64)
		}
		t.Due++
		t.Topics[l.Topic]++
	case l.Status == Retried:
		t.Earlier++
	default:
		t.Skipped++
	}
}

// Empty reports whether no dead letter has been counted.
func (t Tally) Empty() bool { return t.Due+t.Earlier+t.Skipped == 0 }

func (t Tally) String() string {
	due := "retried " + humanize.Count(t.Due, "dead letter")
	if t.DryRun {
		due = humanize.Count(t.Due, "dead letter") + " can be retried"
	}
	text := fmt.Sprintf("%s; %s retried earlier, %s skipped", due, humanize.Int(t.Earlier), humanize.Int(t.Skipped))
	if t.Due == 0 {
		return text
	}

	var sources []string
	for _, topic := range slices.Sorted(maps.Keys(t.Topics)) {
		sources = append(sources, fmt.Sprintf("%s from %s", humanize.Int(t.Topics[topic]), topic))
	}
	return text + "; " + strings.Join(sources, ", ")
}

// retrier is one call of Retry.
type retrier struct {
	*Queue
	Selection
	report func(Letter)

	letters *topicLog
	// retried is nil in a dry run without a retry topic.
	retried *ledger
	// limit is what the retry topic allows a batch, in bytes.
	limit int

	// trusted has the topics whose records are retried without their positions.
	trusted []string

	// foreign and unselected count the records of the dead-letter topic that were passed over: those
	// of other writers, and those from other topics. uncopied counts the status NoRecord.
	foreign, unselected, uncopied int64
}

// outgoing is a dead letter with the record that retries it.
type outgoing struct {
	Letter
	retry record.Record
}

// Retry gives dead letters to the group again, and reports each with its new status. After an error,
// some that have not been reported may be retried, and it is safe to call Retry again.
func (q *Queue) Retry(ctx context.Context, s Selection, report func(Letter)) error {
	r := &retrier{Queue: q, Selection: s, report: report, limit: batchBytes}
	if err := r.prepare(ctx); err != nil {
		return err
	}
	if len(s.Positions) == 0 {
		return r.retryAll(ctx)
	}

	for _, at := range s.Positions {
		if err := r.retryOne(ctx, at); err != nil {
			return err
		}
	}
	return nil
}

func (r *retrier) prepare(ctx context.Context) error {
	g, err := r.describeGroup(ctx)
	if err != nil {
		return err
	}
	name := g.effective[settings.DeadLetterTopicSetting]
	_, removed := g.own[settings.DeadLetterTopicSetting]
	switch {
	case name == "" && !g.exists:
		return errorOf(kerr.GroupIDNotFound, "%v", adminclient.ErrNoGroup)
	case name == "" && removed:
		return errorOf(ErrUnsuitable, "the group is set to have no dead-letter topic; `oncemq group alter` changes %s", settings.DeadLetterTopicSetting)
	case name == "":
		return errorOf(ErrUnsuitable, "the group has no dead-letter topic; `oncemq group create` gives it one")
	}
	if r.letters, err = r.openDeadLetters(ctx, name); err != nil {
		return err
	}

	r.trusted = r.Topics
	if len(r.Positions)+len(r.Topics) == 0 {
		if r.trusted, err = r.trustedTopics(ctx, g); err != nil {
			return err
		}
	}

	// A dry run is also the list of dead letters, which is useful before any can be retried.
	err = r.openRetries(ctx, g)
	if r.DryRun && errors.Is(err, ErrUnsuitable) {
		r.warnf("%v", err)
		return nil
	}
	return err
}

// trustedTopics returns the topics that the group is known to read. Any member can subscribe to a topic
// of its own and reject a forged record, so one member's subscription proves nothing. Nor do start
// offsets in several topics, because that member leaves one behind.
func (q *Queue) trustedTopics(ctx context.Context, g group) (topics []string, _ error) {
	retries := RetryTopic(q.Group)
	subscribed := false
	for _, m := range g.members {
		switch {
		case !slices.ContainsFunc(m.Topics, func(topic string) bool { return topic != retries }):
		case subscribed:
			topics = slices.DeleteFunc(topics, func(topic string) bool { return !slices.Contains(m.Topics, topic) })
		default:
			topics = slices.Clone(m.Topics)
			subscribed = true
		}
	}
	if subscribed {
		return topics, nil
	}

	has, err := q.positions(ctx)
	topics = slices.DeleteFunc(topicsOf(has), func(topic string) bool { return topic == retries })
	if len(topics) > 1 {
		return nil, err
	}
	return topics, err
}

// openRetries fails unless a retry would be stored once, kept, and delivered to the group.
func (r *retrier) openRetries(ctx context.Context, g group) error {
	topic, exists, err := r.findTopic(ctx, RetryTopic(r.Group))
	if err != nil {
		return err
	}
	if !exists {
		return r.errNoRetryTopic()
	}
	r.retried = newLedger(r.open(topic))

	v, err := r.checkRetryTopic(ctx)
	if err != nil {
		return err
	}
	r.retried.log.Keys = wire.KeySource{By: v.Keys.Source(), Header: v.Keys.Header, IgnoreCase: v.Keys.IgnoreCase}
	r.limit = min(batchBytes, v.MessageBytes/2)

	if g.effective[resetSetting] != "earliest" {
		has, err := r.positions(ctx)
		if err != nil {
			return err
		}
		if !has[adminclient.TopicPartition{Topic: topic.Topic, Partition: retryPartition}] {
			return errorOf(ErrUnsuitable, "the group has no start offset in %s, and would skip its records; `oncemq group create` stores one", topic.Topic)
		}
	}

	if len(g.members) == 0 && !g.hidden {
		r.warnf("the group has no workers; retried records wait until one subscribes to %s", topic.Topic)
	}
	r.warnUnlessSubscribed(g)
	return nil
}

func (r *retrier) retryAll(ctx context.Context) error {
	// The ends are fixed first, so that a record that fails again at once is not retried in a loop.
	spans := make([]recordclient.Span, r.letters.partitions())
	for i := range spans {
		var err error
		if spans[i], err = r.letters.span(ctx, int32(i)); err != nil {
			return err
		}
	}

	for _, span := range spans {
		for span.Next < span.Until {
			if _, err := r.retryBatch(ctx, &span); err != nil {
				return err
			}
		}
	}

	if r.foreign > 0 {
		r.warnf("left out %s in %s that the group has not written", humanize.Count(r.foreign, "record"), r.letters.Name)
	}
	if r.unselected > 0 {
		r.warnf("left out %s from other topics", humanize.Count(r.unselected, "dead letter"))
	}
	if r.uncopied > 0 {
		r.warnf("skipped %s without a copy of the record, which cannot be retried", humanize.Count(r.uncopied, "dead letter"))
	}
	return nil
}

func (r *retrier) retryOne(ctx context.Context, at Position) error {
	if at.Partition < r.letters.partitions() {
		all, err := r.letters.span(ctx, at.Partition)
		if err != nil {
			return err
		}
		one := recordclient.Span{Partition: at.Partition, Next: max(at.Offset, all.Next), Until: min(at.Offset+1, all.Until)}
		if n, err := r.retryBatch(ctx, &one); err != nil || n > 0 {
			return err
		}
	}

	r.report(Letter{Position: at.String(), Status: NotFound, Problem: fmt.Sprintf("%s has no record at this position", r.letters.Name)})
	return nil
}

// retryBatch retries as many of the first dead letters of a span as fit one batch. It returns how many
// it has reported.
func (r *retrier) retryBatch(ctx context.Context, span *recordclient.Span) (int, error) {
	all, err := r.readBatch(ctx, span)
	if err != nil || len(all) == 0 {
		return 0, err
	}

	// The retry topic forgets its idempotency keys after dedup.window.ms, so this read comes right
	// before each write.
	if r.retried != nil {
		if err := r.retried.update(ctx); err != nil {
			return 0, err
		}
	}
	var due []*outgoing
	for _, o := range all {
		r.judge(&o.Letter)
		if !r.DryRun && (o.Status == Failed || o.Status == Uncertain && r.Force) {
			due = append(due, o)
		}
	}

	if len(due) > 0 {
		if err := r.send(ctx, due); err != nil {
			return 0, err
		}
	}
	for _, o := range all {
		r.report(o.Letter)
	}
	return len(all), nil
}

// judge updates the status of a selected dead letter.
func (r *retrier) judge(l *Letter) {
	if r.retried != nil {
		r.retried.judge(l)
	}

	switch {
	case l.Status == Retried || len(r.Positions) > 0:
	case l.Status == NoRecord:
		r.uncopied++
	case !slices.Contains(r.trusted, l.Topic):
		l.Status = OtherTopic
		l.Problem = fmt.Sprintf("the record is from %s, to which not all workers are known to subscribe; if that topic is right, select it or the position", l.Topic)
	}
}

func (r *retrier) readBatch(ctx context.Context, span *recordclient.Span) (all []*outgoing, err error) {
	size := 0
	err = r.letters.read(ctx, span, func(stored *record.Record) bool {
		letter, headers := parseLetter(r.Group, span.Partition, stored)
		switch {
		case len(r.Positions) > 0:
		case letter.Status == NotFound:
			r.foreign++
			return true
		case len(r.Topics) > 0 && !slices.Contains(r.Topics, letter.Topic):
			r.unselected++
			return true
		}

		// A retry has about the size of its dead letter.
		if size += len(stored.Encoded); size > r.limit && len(all) > 0 {
			return false
		}

		o := &outgoing{Letter: letter}
		if letter.Status == Failed {
			o.retry = newRecord(stored.Key, stored.Value, headers)
		}
		all = append(all, o)
		return true
	})
	return all, err
}

// newRecord returns a record that shares no memory with the arguments.
func newRecord(key, value []byte, headers iter.Seq2[[]byte, []byte]) (copied record.Record) {
	for r := range record.All(record.AppendWithHeaders(nil, 0, key, value, headers), batch.Header{Count: 1}) {
		copied = r
	}
	return copied
}

// send stores records in the retry topic, and updates their status.
func (r *retrier) send(ctx context.Context, due []*outgoing) error {
	encoded := r.encode(due)
	retries := r.retried.log

	ack, attempts, err := retries.Store(ctx, retryPartition, encoded)
	if errors.Is(err, kerr.MessageTooLarge) && len(due) == 1 {
		due[0].Status = TooLarge
		due[0].Problem = fmt.Sprintf("its %d bytes exceed the max.message.bytes of %s", len(encoded), retries.Name)
		return nil
	}
	if err != nil {
		return topicError(err, kmsg.ACLOperationWrite, retries.Name, "write to")
	}

	// The topic drops a record for its key alone, so only the ledger shows that a retry is there.
	outcomes := wire.OutcomesOf(ack)
	if len(outcomes) > 0 {
		if err := r.retried.update(ctx); err != nil {
			return err
		}
	}

	for i, o := range due {
		switch outcome := outcomes.Of(i); {
		case outcome == wire.OutcomeConflict:
			o.Status = Uncertain
			o.Problem = fmt.Sprintf("%s has another record under the ID of this dead letter", retries.Name)
		case outcome != wire.OutcomeStored && !r.retried.ids[o.id]:
			o.Status = Uncertain
			o.Problem = fmt.Sprintf("%s has dropped it as a duplicate of a deleted record", retries.Name)
		default:
			// A duplicate of a repeated request is from the attempt whose response was lost.
			o.Sent = outcome == wire.OutcomeStored || attempts > 1
			o.Status = Retried
			o.Problem = ""
		}
	}
	return nil
}

func (r *retrier) encode(due []*outgoing) []byte {
	plain := make([]byte, batch.HeaderSize)
	for i, o := range due {
		headers := o.retry.Headers()
		if o.Status == Uncertain {
			headers = withHeaders(headers, header{[]byte(headerID), r.retried.forcedKey(o.retry.LastHeader(headerID))})
		}
		plain = record.AppendWithHeaders(plain, int32(i), o.retry.Key, o.retry.Value, headers)
	}
	batch.PutHeader(plain, int32(len(due)), r.Now().UnixMilli())
	if len(plain) <= r.limit {
		return plain
	}

	// Compression fails only if it would not make the batch smaller.
	compressor, _ := record.NewCompressor(record.Encoding{Codec: codecZstd, Level: 3}) // a valid encoding
	packed := make([]byte, min(len(plain), messageBytesMax))
	n, err := compressor.Compress(packed[batch.HeaderSize:], plain[batch.HeaderSize:])
	if err != nil {
		return plain
	}
	packed = packed[:batch.HeaderSize+n]
	copy(packed, plain[:batch.HeaderSize])
	batch.SetCodec(packed, codecZstd)
	return packed
}
