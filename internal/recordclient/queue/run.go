package queue

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/letterlog"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// stepsPerSecond is how often a run with a Rate acts, if the rate allows that many records.
const stepsPerSecond = 10

// run is one call of Retry or Skip.
type run struct {
	*Queue
	Selection
	// goal is Retried or Skipped.
	goal   Status
	report func(Letter)

	group group
	// letters and ledger are nil for a group whose dead-letter topic is not set, or deleted.
	letters *topicLog
	ledger  *ledger
	// held has the partitions that may have held keys, if all are selected.
	held []adminclient.TopicPartition
	// trusted has the topics whose records are retried without their positions.
	trusted []string

	// retriesOpen and marksOpen mean that openRetries and openMarks have succeeded.
	retriesOpen, marksOpen bool
	// limit is what the retry topic allows a batch, in bytes.
	limit int
	// notBefore is when Rate allows the next step.
	notBefore time.Time

	// foreign and unselected count the records of the dead-letter topic that were passed over: those
	// of other writers, and those from other topics. uncopied and unheld count NoRecord and NotHeld.
	foreign, unselected, uncopied, unheld int64
	// unordered counts the records with a key that an ordered queue has got through its retry topic.
	unordered int64
}

// outgoing is a dead letter with the record that retries it, if it needs one.
type outgoing struct {
	Letter
	retry record.Record

	// For a held key, recorded is the state of its newest dead letter, and letterPartition has that letter
	// if it is open.
	recorded        letterlog.State
	letterPartition int32
}

func lettersOf(all []*outgoing) []*Letter {
	letters := make([]*Letter, len(all))
	for i, o := range all {
		letters[i] = &o.Letter
	}
	return letters
}

// Retry gives failed records to the group again, and reports each with its new status. After an error,
// some that have not been reported may be retried, and it is safe to call Retry again.
func (q *Queue) Retry(ctx context.Context, s Selection, report func(Letter)) error {
	return (&run{Queue: q, Selection: s, goal: Retried, report: report, limit: batchBytes}).start(ctx)
}

// Skip is like Retry, but dismisses the records. A held key then continues with its next record.
func (q *Queue) Skip(ctx context.Context, s Selection, report func(Letter)) error {
	return (&run{Queue: q, Selection: s, goal: Skipped, report: report}).start(ctx)
}

func (r *run) start(ctx context.Context) error {
	if err := r.prepare(ctx); err != nil {
		return err
	}
	if r.AwaitTurn != nil && r.ledger != nil {
		if err := r.AwaitTurn(); err != nil {
			return err
		}
	}

	defer r.warnOfOrder()
	if r.All() {
		return r.settleAll(ctx)
	}

	for _, at := range r.Positions {
		if err := r.settleOne(ctx, at); err != nil {
			return err
		}
	}
	for _, key := range r.Keys {
		if err := r.settleKey(ctx, key); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) prepare(ctx context.Context) (err error) {
	if r.group, err = r.describeGroup(ctx); err != nil {
		return err
	}
	if len(r.Keys) > 0 && !r.group.exists {
		return r.group.errNoLetters()
	}
	if r.goal == Retried && !r.DryRun && r.group.effective[settings.SharePausedSetting] == "true" {
		r.warnf("the group is paused, so it gets the retried records only when it is resumed, and then all at once")
	}

	if r.All() && r.group.exists {
		if r.held, err = r.heldPartitions(ctx); err != nil {
			return err
		}
	}

	// Held keys need neither of the queue's topics.
	hasKeys := r.group.exists && r.group.ordered() || len(r.held)+len(r.Keys) > 0
	name := r.group.effective[settings.DeadLetterTopicSetting]
	keysSuffice := hasKeys && len(r.Positions) == 0
	if name == "" {
		if keysSuffice {
			return nil
		}
		return r.group.errNoLetters()
	}
	letters, err := r.openDeadLetters(ctx, name)
	if keysSuffice && errors.Is(err, kerr.UnknownTopicOrPartition) {
		r.warnf("%v", err)
		return nil
	}
	if err != nil {
		return err
	}

	r.letters = letters
	r.ledger = newLedger(r.Queue, r.letters)
	if !r.All() {
		r.ledger.findOnly = r.selectedIDs
	}

	if r.goal == Skipped {
		if err := r.checkVersion6(ctx); err != nil || r.DryRun {
			return err
		}
		return r.openMarks(ctx)
	}
	if len(r.Keys) > 0 && !r.DryRun {
		if err := r.openMarks(ctx); err != nil {
			return err
		}
	}

	r.trusted = r.Topics
	if r.All() && len(r.Topics) == 0 {
		if r.trusted, err = r.trustedTopics(ctx, r.group); err != nil {
			return err
		}
	}
	if hasKeys {
		return nil
	}

	// A dry run is also the list of dead letters, which is useful before any can be retried.
	err = r.openRetries(ctx)
	if r.DryRun && errors.Is(err, ErrUnsuitable) {
		r.warnf("%v", err)
		return nil
	}
	return err
}

// selectedIDs returns the IDs of the dead letters and holds that the selection names.
func (r *run) selectedIDs(ctx context.Context) (map[letterlog.ID]bool, error) {
	ids := make(map[letterlog.ID]bool)
	for _, at := range r.Positions {
		span, err := r.spanAt(ctx, at)
		if err != nil {
			return nil, err
		}
		err = r.letters.read(ctx, &span, func(stored *record.Record) bool {
			letter, _ := parseLetter(r.Group, at.Partition, stored)
			letter.addIDs(ids)
			return true
		})
		if err != nil {
			return nil, err
		}
	}

	for _, key := range r.Keys {
		head, held, err := r.headAt(ctx, key.TopicPartition, batch.Offset(key.Offset))
		if err != nil && !errors.Is(err, kerr.UnknownTopicOrPartition) {
			return nil, err
		}
		if held {
			ids[hold{at: key.TopicPartition, head: head}.id()] = true
		}
	}
	return ids, nil
}

func (g group) ordered() bool { return g.effective[settings.ShareOrderSetting] == settings.OrderByKey }

// errNoLetters explains why a group has no dead-letter topic.
func (g group) errNoLetters() error {
	switch _, removed := g.own[settings.DeadLetterTopicSetting]; {
	case !g.exists:
		return errorOf(kerr.GroupIDNotFound, "%v", adminclient.ErrNoGroup)
	case removed:
		return errorOf(ErrUnsuitable, "the group is set to have no dead-letter topic; `oncemq group alter` changes %s", settings.DeadLetterTopicSetting)
	}
	return errorOf(ErrUnsuitable, "the group has no dead-letter topic; `oncemq group create` gives it one")
}

func (r *run) settleAll(ctx context.Context) error {
	// The ends are fixed first, so that a record that fails again at once is not retried in a loop.
	var spans []recordclient.Span
	for i := int32(0); r.letters != nil && i < r.letters.partitions(); i++ {
		span, err := r.letters.span(ctx, i)
		if err != nil {
			return err
		}
		spans = append(spans, span)
	}

	// For the same reason the keys without a dead letter come first, before any record can be held anew.
	if err := r.settleBareKeys(ctx); err != nil {
		return err
	}
	for _, span := range spans {
		for span.Next < span.Until {
			if _, err := r.settleBatch(ctx, &span); err != nil {
				return err
			}
		}
	}

	r.warnOfOmissions()
	return nil
}

func (r *run) warnOfOmissions() {
	if r.foreign > 0 {
		r.warnf("left out %s in %s that the group has not written", humanize.Count(r.foreign, "record"), r.letters.Name)
	}
	if r.unselected > 0 {
		r.warnf("left out %s from other topics", humanize.Count(r.unselected, "dead letter"))
	}
	if r.uncopied > 0 {
		r.warnf("left out %s without a copy of the record, which can only be skipped", humanize.Count(r.uncopied, "dead letter"))
	}
	if r.unheld > 0 {
		r.warnf("left out %s whose key is no longer held for that failure; if no worker has processed such a record, "+
			"do that from its dead letter before you skip it", humanize.Count(r.unheld, "dead letter"))
	}
}

func (r *run) warnOfOrder() {
	if r.unordered > 0 {
		r.warnf("%s failed before the queue was ordered, and went through %s, out of the order of their keys",
			humanize.Count(r.unordered, "record"), RetryTopic(r.Group))
	}
}

// spanAt returns the span of one position, which is empty if the dead-letter topic does not have it.
func (r *run) spanAt(ctx context.Context, at Position) (recordclient.Span, error) {
	if at.Partition >= r.letters.partitions() {
		return recordclient.Span{}, nil
	}
	all, err := r.letters.span(ctx, at.Partition)
	return recordclient.Span{Partition: at.Partition, Next: max(at.Offset, all.Next), Until: min(at.Offset+1, all.Until)}, err
}

func (r *run) settleOne(ctx context.Context, at Position) error {
	span, err := r.spanAt(ctx, at)
	if err != nil {
		return err
	}
	if n, err := r.settleBatch(ctx, &span); err != nil || n > 0 {
		return err
	}

	missing := Letter{Position: at.String()}
	missing.setStatus(NotFound, "%s has no record at this position", r.letters.Name)
	r.report(missing)
	return nil
}

// settleBatch retries or skips as many of the first dead letters of a span as fit one batch. It returns
// their number.
func (r *run) settleBatch(ctx context.Context, span *recordclient.Span) (int, error) {
	all, err := r.readBatch(ctx, span)
	if err != nil || len(all) == 0 {
		return 0, err
	}
	if err := r.judge(ctx, span.Partition, all); err != nil {
		return 0, err
	}

	return len(all), r.inSteps(ctx, all, func(step []*outgoing) error {
		// Another caller may have retried or skipped them during the pause.
		if r.Rate > 0 {
			if err := r.judge(ctx, span.Partition, step); err != nil {
				return err
			}
		}
		return r.settle(ctx, span.Partition, step)
	})
}

func (r *run) readBatch(ctx context.Context, span *recordclient.Span) (all []*outgoing, err error) {
	size := 0
	err = r.letters.read(ctx, span, func(stored *record.Record) bool {
		letter, headers := parseLetter(r.Group, span.Partition, stored)
		switch {
		case !r.All():
		case letterlog.IsMark(stored):
			return true
		case letter.Status == NotFound:
			r.foreign++
			return true
		case len(r.Topics) > 0 && !slices.Contains(r.Topics, letter.Topic):
			r.unselected++
			return true
		}

		// A retry has about the size of its dead letter.
		if size += len(stored.Encoded); size > batchBytes && len(all) > 0 || len(all) == letterlog.IDsMax {
			return false
		}

		o := &outgoing{Letter: letter}
		if letter.Status == Failed && r.goal == Retried && !letter.HoldsKey {
			o.retry = newRecord(stored.Key, stored.Value, headers)
		}
		all = append(all, o)
		return true
	})
	return all, err
}

// judge updates the status of dead letters of a partition, and decides which are due.
func (r *run) judge(ctx context.Context, partition int32, all []*outgoing) error {
	letters := lettersOf(all)
	err := r.ledger.judge(ctx, partition, letters)
	if err == nil && r.goal == Retried {
		err = r.ledger.doubt(ctx, letters)
	}

	for _, o := range all {
		if r.goal == Skipped {
			o.due = o.Status != Retried && o.Status != Skipped && o.Status != NotFound
		} else {
			o.due = r.mayRetry(o)
		}
	}
	return err
}

// mayRetry reports whether a dead letter is to be retried. It may give it the status OtherTopic.
func (r *run) mayRetry(o *outgoing) bool {
	switch {
	case o.Status == Skipped:
		return r.Force && !r.All() && o.retry.Encoded != nil
	case o.Status != Failed && o.Status != Uncertain:
		return false
	case r.All() && !o.HoldsKey && !slices.Contains(r.trusted, o.Topic):
		// A held record stays in its own topic, so a forged one reaches only the members that read that.
		o.setStatus(OtherTopic, "the record is from %s, which the group is not known to read; if that topic is right, "+
			"select it or the position, or add it with `oncemq group create`", o.Topic)
		return false
	}
	return o.Status == Failed || r.Force
}

// inSteps calls act with consecutive parts of all, as fast as Rate allows, and reports each part.
func (r *run) inSteps(ctx context.Context, all []*outgoing, act func(step []*outgoing) error) error {
	dueMax := len(all)
	if r.Rate > 0 {
		dueMax = max(r.Rate/stepsPerSecond, 1)
	}

	for len(all) > 0 {
		n, due := 0, 0
		for ; n < len(all) && due < dueMax; n++ {
			if all[n].due {
				due++
			}
		}

		var err error
		if due > 0 && !r.DryRun {
			if err = r.pace(ctx, due); err == nil {
				err = act(all[:n])
			}
		}
		for _, o := range all[:n] {
			if err == nil || o.Sent {
				r.finish(o.Letter)
			}
			if o.Sent && o.retry.Key != nil && r.group.ordered() {
				r.unordered++
			}
		}
		if err != nil {
			return err
		}
		all = all[n:]
	}
	return nil
}

// pace waits until Rate allows a step with some records. A slow step earns no later burst.
func (r *run) pace(ctx context.Context, records int) error {
	if r.Rate == 0 {
		return nil
	}
	if wait := r.notBefore.Sub(r.Now()); wait > 0 && !delay.Sleep(ctx, min(wait, time.Second)) { // the clock may have stepped back
		return ctx.Err()
	}
	r.notBefore = r.Now().Add(time.Duration(records) * time.Second / time.Duration(r.Rate))
	return nil
}

// finish reports a dead letter.
func (r *run) finish(l Letter) {
	switch {
	case r.DryRun && l.due:
		if r.goal == Skipped {
			l.Problem = "" // it concerns only a retry
		}
	case l.Status == Skipped && r.goal == Retried && !r.All():
		l.Problem = "it has been skipped; force (--force) retries it anyway"
		if l.HoldsKey {
			l.Problem = "it has been skipped, and its key has gone on without it"
		}
	case l.Status == NoRecord && !l.HoldsKey:
		r.uncopied++
	case l.Status == NotHeld && l.Reason != reasonHeld:
		r.unheld++
	}
	r.report(l)
}

// settle retries or skips the due ones among some dead letters of a partition.
func (r *run) settle(ctx context.Context, partition int32, all []*outgoing) error {
	var holding, others []*outgoing
	for _, o := range all {
		switch {
		case !o.due:
		case o.HoldsKey && o.Status == Failed:
			holding = append(holding, o)
		default:
			others = append(others, o)
		}
	}

	if err := r.resolve(ctx, partition, lettersOf(holding)); err != nil {
		return err
	}
	if r.goal == Skipped {
		return r.mark(ctx, partition, lettersOf(others))
	}
	return r.send(ctx, partition, others)
}
