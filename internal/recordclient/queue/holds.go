package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/letterlog"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// This file reopens and skips the held keys of an ordered queue.

const (
	// reasonHeld is the Letter.Reason of a held key that was selected without its dead letter.
	reasonHeld = "held"
	// holdWait is how long a run waits for the hold of a record whose dead letter is committed. After a
	// failover, the new leader first repeats the write of that letter.
	holdWait = 10 * time.Second
	// headGapMax is how many offsets apart two heads may be, and still share a read.
	headGapMax = 100
	// skippedKeysMax limits the holds that a skip of all keeps in memory, at about 32 bytes each.
	skippedKeysMax = 500_000
)

const (
	problemNotHeld = "the record no longer holds its key for this failure: another command has retried or skipped it, " +
		"or the group was reset or restored; if no worker has processed it, do that from its dead letter before you skip it"
	problemDeleted = "the record is deleted from %s, and its key stays held; process it from the copy in its dead letter, " +
		"if it has one, and then skip it"
	problemLost = "the hold has ended, but a response was lost, so another command may have ended it; " +
		"the audit log shows whether the record was retried or skipped"
	problemNotStarted = "the partition knows its held keys only after a worker has fetched from it; start one, and try again"
)

// hold is one failure of a key's head.
type hold struct {
	at   adminclient.TopicPartition
	head share.Head
}

func (h hold) id() letterlog.ID { return letterlog.HoldID(h.at.Topic, h.at.Partition, h.head) }

// states returns the group's state in its partitions, as far as the coordinator has the same state ID.
func (r *run) states(ctx context.Context) (map[adminclient.TopicPartition]adminclient.GroupPartition, error) {
	found := r.Client.SharePartitions(ctx, adminclient.OneGroup(r.Group))[r.Group]
	states := make(map[adminclient.TopicPartition]adminclient.GroupPartition, len(found.Value))
	for _, p := range found.Value {
		states[adminclient.TopicPartition{Topic: p.Topic, Partition: p.Partition}] = p
	}
	return states, r.groupError(found.Err, kmsg.ACLOperationDescribe, "get the held keys of")
}

// heldPartitions returns the partitions of the selected topics in which the group may have held keys.
func (r *run) heldPartitions(ctx context.Context) ([]adminclient.TopicPartition, error) {
	states, err := r.states(ctx)
	maps.DeleteFunc(states, func(_ adminclient.TopicPartition, p adminclient.GroupPartition) bool {
		mayHold := p.Held > 0 || p.Err != nil && r.group.ordered()
		return !mayHold || len(r.Topics) > 0 && !slices.Contains(r.Topics, p.Topic)
	})
	return slices.SortedFunc(maps.Keys(states), adminclient.TopicPartition.Compare), err
}

func (r *run) groupPartition(at adminclient.TopicPartition) adminapi.GroupPartition {
	return adminapi.GroupPartition{Group: r.Group, Topic: at.Topic, Partition: at.Partition}
}

// listHolds returns held keys from an offset on.
func (r *run) listHolds(ctx context.Context, at adminclient.TopicPartition, from int64, limit int) (adminapi.HoldPage, error) {
	page, err := r.Client.Holds(ctx, adminapi.HoldsArguments{GroupPartition: r.groupPartition(at), From: from, Limit: limit})
	if err != nil {
		return page, fmt.Errorf("list the held keys in %v: %w", at, err)
	}
	return page, nil
}

// headAt returns the held head at an offset, if there is one.
func (r *run) headAt(ctx context.Context, at adminclient.TopicPartition, offset batch.Offset) (_ share.Head, held bool, _ error) {
	page, err := r.listHolds(ctx, at, int64(offset), 1)
	if len(page.Holds) == 0 || page.Holds[0].Offset != int64(offset) {
		return share.Head{}, false, err
	}
	return headOf(page.Holds[0]), true, err
}

// stands reports whether a hold has yet to end.
func (r *run) stands(ctx context.Context, h hold) (bool, error) {
	head, held, err := r.headAt(ctx, h.at, h.head.Offset)
	return held && head == h.head, err
}

// describeHolds returns a Letter for each hold, with the ID of its dead letter if that is open.
func (r *run) describeHolds(ctx context.Context, at adminclient.TopicPartition, holds []adminapi.Hold) ([]*outgoing, error) {
	all := make([]*outgoing, len(holds))
	for i, h := range holds {
		all[i] = &outgoing{Letter: heldLetter(at, headOf(h))}
		all[i].Attempts = h.Attempts
	}
	if r.ledger == nil {
		return all, nil
	}

	// The broker writes to the first of these partitions, but may have written when there were fewer.
	missing := slices.Clone(all)
	for i, n := int32(0), r.letters.partitions(); i < n && len(missing) > 0; i++ {
		if err := r.findLetters(ctx, (at.Partition%n+i)%n, missing); err != nil {
			return nil, err
		}
		missing = slices.DeleteFunc(missing, func(o *outgoing) bool { return o.recorded != letterlog.Unknown })
	}
	return all, nil
}

// findLetters looks for the dead letters of held keys in a partition of the dead-letter topic.
func (r *run) findLetters(ctx context.Context, partition int32, all []*outgoing) error {
	holds := make([]letterlog.ID, len(all))
	for i, o := range all {
		holds[i] = o.hold.id()
	}
	newest, err := r.ledger.lookUp(ctx, partition, nil, holds)
	if err != nil {
		return err
	}
	found, err := r.ledger.lookUp(ctx, partition, newest.Letters, nil)
	if err != nil {
		return err
	}

	for i, o := range all {
		o.recorded = found.States[i]
		if o.recorded == letterlog.Open {
			o.id = newest.Letters[i]
			o.letterPartition = partition
		}
	}
	return nil
}

func heldLetter(at adminclient.TopicPartition, head share.Head) Letter {
	return Letter{
		Position:    adminclient.RecordPosition{TopicPartition: at, Offset: int64(head.Offset)}.String(),
		Status:      Failed,
		Topic:       at.Topic,
		Partition:   at.Partition,
		Offset:      int64(head.Offset),
		Reason:      reasonHeld,
		FailedAgain: head.Retries > 0,
		HoldsKey:    true,
		hold:        hold{at: at, head: head},
		due:         true,
	}
}

// settleKey retries or skips the key that a record holds, and closes its dead letter.
func (r *run) settleKey(ctx context.Context, key adminclient.RecordPosition) error {
	at := key.TopicPartition
	page, err := r.listHolds(ctx, at, key.Offset, 1)
	if err != nil && !errors.Is(err, kerr.UnknownTopicOrPartition) {
		return err
	}

	if len(page.Holds) == 0 || page.Holds[0].Offset != key.Offset {
		missing := heldLetter(at, share.Head{Offset: batch.Offset(key.Offset)})
		missing.due = false
		missing.HoldsKey = false
		missing.setStatus(NotHeld, "no key is held at this offset: the record may be retried or skipped already, or have attempts left; "+
			"`oncemq group describe` shows the held keys")
		if err != nil {
			missing.setStatus(NotHeld, "the topic or its partition does not exist")
		}
		r.report(missing)
		return nil
	}

	all, err := r.describeHolds(ctx, at, page.Holds)
	if err != nil {
		return err
	}
	return r.settleHolds(ctx, all[0].letterPartition, all)
}

// eachHoldPage calls visit with all held keys of the selected partitions, a page at a time.
func (r *run) eachHoldPage(ctx context.Context, visit func(adminclient.TopicPartition, []adminapi.Hold) error) error {
	for _, at := range r.held {
		for from, more := int64(0), true; more; {
			page, err := r.listHolds(ctx, at, from, share.HoldsMax)
			if err != nil {
				return err
			}
			if len(page.Holds) == 0 {
				break
			}

			from = page.Holds[len(page.Holds)-1].Offset + 1
			more = page.More
			if err := visit(at, page.Holds); err != nil {
				return err
			}
		}
	}
	return nil
}

// currentHolds returns the IDs of up to skippedKeysMax holds.
func (r *run) currentHolds(ctx context.Context) (map[letterlog.ID]bool, error) {
	ids := make(map[letterlog.ID]bool)
	err := r.eachHoldPage(ctx, func(at adminclient.TopicPartition, holds []adminapi.Hold) error {
		for _, h := range holds[:min(len(holds), skippedKeysMax-len(ids))] {
			ids[hold{at: at, head: headOf(h)}.id()] = true
		}
		return nil
	})
	return ids, err
}

func headOf(h adminapi.Hold) share.Head {
	return share.Head{Offset: batch.Offset(h.Offset), Retries: h.Retries}
}

// settleBareKeys retries or skips the held keys that have no open dead letter.
func (r *run) settleBareKeys(ctx context.Context) (err error) {
	// A skip is final, so it must not take a record that fails during the run, such as a skipped one's successor.
	var confirmed map[letterlog.ID]bool
	if r.goal == Skipped && !r.DryRun {
		if confirmed, err = r.currentHolds(ctx); err != nil {
			return err
		}
	}

	return r.eachHoldPage(ctx, func(at adminclient.TopicPartition, holds []adminapi.Hold) error {
		all, err := r.describeHolds(ctx, at, holds)
		if err != nil {
			return err
		}
		bare, err := r.bareKeys(ctx, all)
		if err != nil {
			return err
		}

		for _, o := range bare {
			if confirmed != nil && !confirmed[o.hold.id()] {
				o.due = false
				o.setStatus(Uncertain, "the record may have failed after the skip began; repeat the skip to give it up too")
			}
		}
		return r.settleHolds(ctx, 0, bare) // they get no mark, so the partition does not matter
	})
}

// bareKeys returns the held keys without an open dead letter. Those whose dead letter is closed are not due,
// because the record may have been processed or given up in another way.
func (r *run) bareKeys(ctx context.Context, all []*outgoing) (bare []*outgoing, _ error) {
	for _, o := range all {
		closed := Retried
		switch {
		case o.recorded == letterlog.Open:
			continue
		case o.recorded == letterlog.Skipped && r.goal == Retried:
			closed = Skipped
		case o.recorded != letterlog.Retried:
			bare = append(bare, o)
			continue
		}

		// Usually another command has just ended the hold, and marked its dead letter.
		switch stands, err := r.stands(ctx, o.hold); {
		case err != nil:
			return nil, err
		case stands:
			o.due = false
			o.setStatus(Uncertain, "the key is still held, although its dead letter is %s; name this position to retry or skip the record", closed)
			bare = append(bare, o)
		}
	}
	return bare, nil
}

// settleHolds retries or skips the due held keys, whose open dead letters are in a partition.
func (r *run) settleHolds(ctx context.Context, partition int32, all []*outgoing) error {
	return r.inSteps(ctx, all, func(step []*outgoing) error { return r.settle(ctx, partition, step) })
}

// resolve ends the holds of some dead letters of a partition, and updates their status.
func (r *run) resolve(ctx context.Context, partition int32, letters []*Letter) error {
	if len(letters) == 0 {
		return nil
	}
	if slices.ContainsFunc(letters, func(l *Letter) bool { return l.id != letterlog.ID{} }) {
		if err := r.openMarks(ctx); err != nil {
			return err
		}
	}

	states, err := r.states(ctx)
	if err != nil {
		return err
	}
	bySource := make(map[adminclient.TopicPartition][]*Letter)
	for _, l := range letters {
		bySource[l.hold.at] = append(bySource[l.hold.at], l)
	}

	for _, at := range slices.SortedFunc(maps.Keys(bySource), adminclient.TopicPartition.Compare) {
		err := r.resolveIn(ctx, at, states[at], bySource[at])
		if errors.Is(err, kerr.TopicAuthorizationFailed) {
			r.leaveDenied(bySource[at], err)
			err = nil
		}

		// The hold ends first, so that no mark claims what has not happened. An interruption should not
		// separate the two.
		if err := errors.Join(err, r.mark(context.WithoutCancel(ctx), partition, r.ended(bySource[at]))); err != nil {
			return err
		}
	}

	// Another command may have recorded what this one could not find out.
	unsure := slices.DeleteFunc(slices.Clone(letters), func(l *Letter) bool { return l.Status != Uncertain || l.id == letterlog.ID{} })
	if len(unsure) == 0 {
		return nil
	}
	return r.ledger.judge(ctx, partition, unsure)
}

// leaveDenied passes over the holds in a topic on which the caller lacks a right. Any member can cause such a
// hold in a topic of its own, which must not stop the run.
func (r *run) leaveDenied(letters []*Letter, denial error) {
	status := OtherTopic
	if r.goal == Skipped && r.Force {
		status = NotHeld
	}
	for _, l := range letters {
		if !l.Sent {
			l.setStatus(status, "%v", denial)
		}
	}
}

// ended returns the dead letters that are to be marked after resolveIn. A skip also dismisses those whose
// holds have ended in another way.
func (r *run) ended(letters []*Letter) []*Letter {
	return slices.DeleteFunc(slices.Clone(letters), func(l *Letter) bool {
		return !l.Sent && (r.goal != Skipped || l.Status != NotHeld || l.Reason == reasonHeld)
	})
}

// resolveIn ends the holds in one partition of the group's topics.
func (r *run) resolveIn(ctx context.Context, at adminclient.TopicPartition, state adminclient.GroupPartition, letters []*Letter) error {
	slices.SortStableFunc(letters, func(a, b *Letter) int { return cmp.Compare(a.hold.head.Offset, b.hold.head.Offset) })
	page, err := r.listHolds(ctx, at, int64(letters[0].hold.head.Offset), share.HoldsMax)
	gone := errors.Is(err, kerr.UnknownTopicOrPartition)
	if err != nil && !gone {
		return err
	}

	// After a promotion the partition has no state until a worker joins. After a reset or a restore it has
	// an outdated one, whose holds the coordinator does not count.
	started := page.StateID != adminapi.StateID{}
	counted := state.Err != nil || state.Held > 0 || state.DeadLetters != nil && *state.DeadLetters > 0
	if !started || !counted {
		status, problem := NotHeld, problemNotHeld
		if !gone && state.HasOffset() && (!started || len(page.Holds) > 0) && !r.Force {
			status, problem = Uncertain, problemNotStarted
		}
		for _, l := range letters {
			l.setStatus(status, "%s", problem)
		}
		return nil
	}

	if r.goal == Retried {
		if letters, err = r.withoutDeleted(ctx, at, letters); err != nil {
			return err
		}
	}
	for began := r.Now(); len(letters) > 0; {
		if letters, err = r.applyResolution(ctx, at, page, letters); err != nil {
			return err
		}
		if len(letters) > 0 && (r.Now().Sub(began) >= holdWait || !recordclient.Pause(ctx)) {
			break
		}
	}

	for _, l := range letters {
		l.setStatus(Uncertain, "the partition has yet to hold the key; try again")
	}
	return nil
}

// withoutDeleted leaves out the heads that retention or compaction has deleted, which no retry can deliver.
// The letters are sorted by offset.
func (r *run) withoutDeleted(ctx context.Context, at adminclient.TopicPartition, letters []*Letter) (kept []*Letter, _ error) {
	stored, err := r.storedHeads(ctx, at, letters)
	if err != nil {
		return nil, err
	}

	for _, l := range letters {
		if stored[l.hold.head.Offset] {
			kept = append(kept, l)
			continue
		}

		switch stands, err := r.stands(ctx, l.hold); {
		case err != nil:
			return nil, err
		case stands:
			l.setStatus(NoRecord, problemDeleted, at.Topic)
		default:
			l.setStatus(NotHeld, problemNotHeld)
		}
	}
	return kept, nil
}

// storedHeads reads the offsets of some sorted heads, and tells which of them have a record.
func (r *run) storedHeads(ctx context.Context, at adminclient.TopicPartition, letters []*Letter) (map[batch.Offset]bool, error) {
	topic, _, err := r.findTopic(ctx, at.Topic)
	if err != nil {
		return nil, err
	}
	log := r.open(topic)
	all, err := log.span(ctx, at.Partition)
	if err != nil {
		return nil, err
	}

	var spans []recordclient.Span
	stored := make(map[batch.Offset]bool, len(letters))
	for _, l := range letters {
		stored[l.hold.head.Offset] = false
		switch offset := int64(l.hold.head.Offset); {
		case offset < all.Next || offset >= all.Until:
		case len(spans) > 0 && offset-spans[len(spans)-1].Until < headGapMax:
			spans[len(spans)-1].Until = offset + 1
		default:
			spans = append(spans, recordclient.Span{Partition: at.Partition, Next: offset, Until: offset + 1})
		}
	}

	for _, span := range spans {
		err := log.read(ctx, &span, func(found *record.Record) bool {
			if _, isHead := stored[found.Offset]; isHead {
				stored[found.Offset] = true
			}
			return true
		})
		if err != nil {
			return nil, err
		}
	}
	return stored, nil
}

// applyResolution sends one resolution under the state ID of a page. It returns the dead letters whose
// records are not held yet.
func (r *run) applyResolution(ctx context.Context, at adminclient.TopicPartition, page adminapi.HoldPage, letters []*Letter) (early []*Letter, _ error) {
	a := adminapi.ResolveArguments{GroupPartition: r.groupPartition(at), Skip: r.goal == Skipped, StateID: page.StateID}
	for _, l := range letters {
		a.Heads = append(a.Heads, adminapi.Head{Offset: int64(l.hold.head.Offset), Retries: l.hold.head.Retries})
	}
	resolved, err := r.Client.Resolve(ctx, a)
	if err != nil {
		return nil, fmt.Errorf("end the holds in %v: %w", at, err)
	}

	var lost []*Letter
	for i, l := range letters {
		wasHeld := func(h adminapi.Hold) bool { return h.Head == a.Heads[i] }
		switch result := resolved.Results[i]; {
		case result == share.AwaitsDeadLetter:
			early = append(early, l)
		case result == share.Applied:
			l.Sent = true
			l.close(r.goal)
		case resolved.Repeated && (page.More || slices.ContainsFunc(page.Holds, wasHeld)):
			// The attempt without a response may have ended the hold, but so may another operator.
			l.setStatus(Uncertain, problemLost)
			lost = append(lost, l)
		default:
			l.setStatus(NotHeld, problemNotHeld)
		}
	}
	return early, r.confirmRetries(ctx, lost)
}

// confirmRetries closes the dead letters whose records have failed again, which proves their retry.
func (r *run) confirmRetries(ctx context.Context, lost []*Letter) error {
	if r.goal != Retried {
		return nil
	}

	for _, l := range lost {
		head, held, err := r.headAt(ctx, l.hold.at, l.hold.head.Offset)
		if err != nil {
			return err
		}
		if held && head.Retries > l.hold.head.Retries {
			l.Sent = true
			l.close(Retried)
		}
	}
	return nil
}
