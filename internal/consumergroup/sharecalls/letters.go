package sharecalls

import (
	"context"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/deadletter"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// lettersTimeout lets the largest dead letter be compressed, cross a slow link and be committed. Each
// call of a write also has its own limit.
const lettersTimeout = 90 * time.Second

// WriteDeadLetters implements sharequeue.Host. It writes one batch, and the partition then asks for
// the rest.
func (h *host) WriteDeadLetters(letters share.DeadLetters, done func(written batch.Offset, err error)) {
	work := func(ctx context.Context) (deadletter.Written, error) { return h.writeLetters(ctx, letters) }

	start(h.Service, lettersTimeout, work, func(w deadletter.Written, err error) {
		if err != nil {
			h.warn("failed to write a share group's dead letters; the records wait until that succeeds, "+
				"or until the group's errors.deadletterqueue.topic.name is removed",
				letters.Group, "dead_letter_topic", letters.Topic, "first_offset", int64(letters.Records[0].First), "error", err)
		}
		if len(w.Omitted) > 0 {
			h.warn("dead letters were written without a copy of their records", letters.Group,
				"dead_letter_topic", letters.Topic, "records", len(w.Omitted),
				"first_offset", int64(w.Omitted[0].Offset), "reason", string(w.Omitted[0].Reason))
		}

		// The partition repeats a write only after it has ended.
		if w.Pause > 0 {
			h.after(w.Pause, func() { done(w.Next, err) })
			return
		}
		done(w.Next, err)
	})
}

// after calls done after a pause, or as soon as the service stops.
func (h *host) after(pause time.Duration, done func()) {
	wait := func(ctx context.Context) (struct{}, error) {
		<-ctx.Done()
		return struct{}{}, nil
	}
	start(h.Service, pause, wait, func(struct{}, error) { done() })
}

func (h *host) writeLetters(ctx context.Context, letters share.DeadLetters) (deadletter.Written, error) {
	// A dead letter is final, and copying may just have been turned on or off through another node.
	if err := h.parts.Node.Refresh(ctx); err != nil {
		return deadletter.Written{}, err
	}

	// The settings and their owners must come from one view.
	view := h.parts.Node.Topics()
	stored := view.GroupSettings(letters.Group)
	config := share.ConfigOf(h.parts.Node.EffectiveSettings(), stored)
	if config.DeadLetterTopic != letters.Topic { // the partition retries with the new setting
		return deadletter.Written{}, nil
	}

	source, exists := view.ByID(h.served.Topic)
	if !exists {
		return deadletter.Written{}, metadata.ErrUnknownTopic
	}
	if err := h.parts.AuthorizeLetters(ctx, stored, source.Name); err != nil {
		return deadletter.Written{}, err
	}

	replica, _, err := h.leader(h.served)
	if err != nil {
		return deadletter.Written{}, err
	}

	read := func(ctx context.Context, from batch.Offset, use func(deadletter.Stored)) (batch.Offset, error) {
		return h.read(ctx, replica, from, use)
	}
	return h.parts.WriteLetters(ctx, deadletter.Failures{DeadLetters: letters, Source: h.served, Read: read, Copy: config.CopyRecord})
}
