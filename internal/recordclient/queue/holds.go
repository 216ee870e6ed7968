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
)

const (
	problemNotHeld = "the record no longer holds its key for this failure: another command has retried or skipped it, " +
		"or the group was reset or restored"
	problemNotStarted = "the partition knows its held keys only after a worker has fetched from it; start one, and try again"
)

// hold is one failure of a key's head.
type hold struct {
	at   adminclient.TopicPartition
	head share.Head
}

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

// letterPartition returns the partition of the dead-letter topic to which the broker writes for a partition.
func (r *run) letterPartition(at adminclient.TopicPartition) int32 {
	if r.letters == nil {
		return 0
	}
	return at.Partition % r.letters.partitions()
}

// describeHolds returns a Letter for each hold, with the ID of its open dead letter if it has one.
func (r *run) describeHolds(ctx context.Context, at adminclient.TopicPartition, holds []adminapi.Hold) ([]*outgoing, error) {
	all := make([]*outgoing, len(holds))
	ids := make([]letterlog.ID, len(holds))
	for i, h := range holds {
		head := share.Head{Offset: batch.Offset(h.Offset), Retries: h.Retries}
		all[i] = &outgoing{Letter: heldLetter(at, head)}
		all[i].Attempts = h.Attempts
		ids[i] = letterlog.HoldID(at.Topic, at.Partition, head)
	}
	if r.ledger == nil || len(holds) == 0 {
		return all, nil
	}

	found, err := r.ledger.lookUp(ctx, r.letterPartition(at), nil, ids)
	for i, id := range found.Letters {
		all[i].id = id
	}
	return all, err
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
		missing.setStatus(NotHeld, "no key is held at this offset; `oncemq group describe` shows the held ones")
		r.report(missing)
		return nil
	}

	all, err := r.describeHolds(ctx, at, page.Holds)
	if err != nil {
		return err
	}
	return r.settleHolds(ctx, at, all)
}

// settleBareKeys retries or skips the held keys of a partition that have no open dead letter.
func (r *run) settleBareKeys(ctx context.Context, at adminclient.TopicPartition) error {
	for from := int64(0); ; {
		page, err := r.listHolds(ctx, at, from, share.HoldsMax)
		if err != nil {
			return err
		}
		all, err := r.describeHolds(ctx, at, page.Holds)
		if err != nil {
			return err
		}

		bare := slices.DeleteFunc(all, func(o *outgoing) bool { return o.id != letterlog.ID{} })
		if err := r.settleHolds(ctx, at, bare); err != nil || !page.More || len(page.Holds) == 0 {
			return err
		}
		from = page.Holds[len(page.Holds)-1].Offset + 1
	}
}

func (r *run) settleHolds(ctx context.Context, at adminclient.TopicPartition, all []*outgoing) error {
	return r.inSteps(ctx, all, func(step []*outgoing) error { return r.resolve(ctx, r.letterPartition(at), lettersOf(step)) })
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

		// The hold ends first, so that no mark claims what has not happened. An interruption should not
		// separate the two.
		if err := errors.Join(err, r.mark(context.WithoutCancel(ctx), partition, r.ended(bySource[at]))); err != nil {
			return err
		}
	}
	return nil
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

// withoutDeleted leaves out the heads that retention has deleted. A retry would finish them undelivered.
func (r *run) withoutDeleted(ctx context.Context, at adminclient.TopicPartition, letters []*Letter) (kept []*Letter, _ error) {
	topic, _, err := r.findTopic(ctx, at.Topic)
	if err != nil {
		return nil, err
	}
	span, err := r.open(topic).span(ctx, at.Partition)
	if err != nil {
		return nil, err
	}

	for _, l := range letters {
		if int64(l.hold.head.Offset) < span.Next {
			l.setStatus(NoRecord, "the record is deleted from %s, so it can only be skipped", at.Topic)
		} else {
			kept = append(kept, l)
		}
	}
	return kept, nil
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

	for i, l := range letters {
		wasHeld := func(h adminapi.Hold) bool { return h.Head == a.Heads[i] }
		switch result := resolved.Results[i]; {
		case result == share.AwaitsDeadLetter:
			early = append(early, l)
		case result == share.Applied, resolved.Repeated && slices.ContainsFunc(page.Holds, wasHeld):
			// The hold that a repeated request misses was ended by the attempt whose response was lost.
			l.Sent = true
			l.close(r.goal)
		default:
			l.setStatus(NotHeld, problemNotHeld)
		}
	}
	return early, nil
}
