package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

// leaseDuration is how long a topic waits for a relay that has stopped.
const leaseDuration = 10 * time.Second

// relayFaults hit the relay that is sending, because the other one is idle.
func (w *world) relayFaults() []*fault {
	sender := func(ctx context.Context, _ *rand.Rand) (chaos.Target, error) {
		i, err := w.awaitSender(ctx, 0, 1)
		return w.relays[i], err
	}

	kill := w.shortFault("kill", chaos.Kill, sender)
	kill.length = leaseDuration
	return []*fault{kill, w.shortFault("pause", chaos.Pause, sender), {name: "long pause", length: leaseDuration, inject: w.pauseUntilTakeover}}
}

// pauseUntilTakeover wakes a relay only once its lease has ended, and the other relay has sent rows
// in its place.
func (w *world) pauseUntilTakeover(ctx context.Context, _ *rand.Rand) error {
	sender, err := w.awaitSender(ctx, 0, 1)
	if err != nil {
		return err
	}

	return chaos.Pause(w.relays[sender]).Inject(ctx, func(ctx context.Context) error {
		delay.Sleep(ctx, leaseDuration)
		_, err := w.awaitSender(ctx, 1-sender)
		return err
	})
}

// awaitSender waits until one of the given relays marks a row, and returns that relay.
func (w *world) awaitSender(ctx context.Context, relays ...int) (sender int, err error) {
	marked := map[int]float64{}
	err = w.Await(ctx, "a relay to send", func(ctx context.Context) error {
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
	cluster, clusterErr := chaos.Object[struct {
		ID string `json:"cluster_id"`
	}](ctx, w.Run, "cluster", "status", "--profile", w.active.name)
	described, topicErr := chaos.Object[struct {
		ID string `json:"topic_id"`
	}](ctx, w.Run, "topic", "describe", topic, "--profile", w.active.name)
	return cluster.ID, described.ID, errors.Join(clusterErr, topicErr)
}

// awaitRelaysOnActiveSite waits until a relay has stored the active topic's ID. Only from then on
// do the rows' outcomes refer to that topic.
func (w *world) awaitRelaysOnActiveSite(ctx context.Context) error {
	var topicID string
	err := w.Await(ctx, "the topic's ID", func(ctx context.Context) (err error) {
		_, topicID, err = w.topicIDs(ctx)
		return err
	})
	if err != nil {
		return err
	}
	return w.awaitNone(ctx, "the relays to accept the topic on "+w.active.name,
		"SELECT t::text FROM oncemq_outbox_topics t WHERE topic_id IS DISTINCT FROM $1", topicID)
}
