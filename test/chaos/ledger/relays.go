package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// leaseDuration is how long a topic waits for a relay that has stopped.
const leaseDuration = 10 * time.Second

// relayFaults hit the relay that is sending, because the other one is idle.
func (w *world) relayFaults() []fault {
	onSender := func(inject func(ctx context.Context, rng *rand.Rand, sender int) error) func(context.Context, *rand.Rand) error {
		return func(ctx context.Context, rng *rand.Rand) error {
			sender, err := w.awaitSender(ctx, 0, 1)
			if err != nil {
				return err
			}
			return inject(ctx, rng, sender)
		}
	}

	return []fault{
		{name: "kill", length: leaseDuration, inject: onSender(func(ctx context.Context, rng *rand.Rand, sender int) error {
			return kill(ctx, w.relays[sender], upTo(rng, maxFault))
		})},
		{name: "pause", length: maxFault, inject: onSender(func(ctx context.Context, rng *rand.Rand, sender int) error {
			return pause(ctx, w.relays[sender], upTo(rng, maxFault))
		})},
		{name: "long pause", length: leaseDuration, inject: onSender(func(ctx context.Context, _ *rand.Rand, sender int) error {
			return w.pauseUntilTakeover(ctx, sender)
		})},
	}
}

// pauseUntilTakeover wakes a relay only once its lease has ended, and the other relay has sent rows
// in its place.
func (w *world) pauseUntilTakeover(ctx context.Context, sender int) error {
	if err := w.relays[sender].Pause(); err != nil {
		return err
	}
	sleep(ctx, leaseDuration)

	_, err := w.awaitSender(ctx, 1-sender)
	return errors.Join(err, w.relays[sender].Resume())
}

// awaitSender waits until one of the given relays marks a row, and returns that relay.
func (w *world) awaitSender(ctx context.Context, relays ...int) (sender int, err error) {
	marked := map[int]float64{}
	err = await(ctx, "a relay to send", func(ctx context.Context) error {
		for _, sender = range relays {
			metrics, err := brokerproc.ReadMetrics(ctx, w.relayMetrics[sender])
			if err != nil {
				return err
			}

			now, _ := metrics.Sum("oncemq_outbox_rows_total")
			if before, known := marked[sender]; known && now > before {
				return nil
			}
			marked[sender] = now
		}
		return errors.New("oncemq_outbox_rows_total does not rise")
	})
	return sender, err
}

// topicIDs returns the IDs of the active cluster and of its topic.
func (w *world) topicIDs(ctx context.Context) (clusterID, topicID string, _ error) {
	cluster, clusterErr := oncemqObject[struct {
		ID string `json:"cluster_id"`
	}](ctx, w, "cluster", "status", "--profile", w.active.name)
	described, topicErr := oncemqObject[struct {
		ID string `json:"topic_id"`
	}](ctx, w, "topic", "describe", topic, "--profile", w.active.name)
	return cluster.ID, described.ID, errors.Join(clusterErr, topicErr)
}

// awaitRelaysOnActiveSite waits until a relay has stored the active topic's ID. Only from then on
// do the rows' outcomes refer to that topic.
func (w *world) awaitRelaysOnActiveSite(ctx context.Context) error {
	var topicID string
	err := await(ctx, "the topic's ID", func(ctx context.Context) (err error) {
		_, topicID, err = w.topicIDs(ctx)
		return err
	})
	if err != nil {
		return err
	}
	return w.shopDB.awaitNone(ctx, "the relays to accept the topic on "+w.active.name,
		"SELECT t::text FROM oncemq_outbox_topics t WHERE topic_id IS DISTINCT FROM $1", topicID)
}
