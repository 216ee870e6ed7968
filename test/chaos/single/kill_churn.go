package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

const (
	// maxChurnPause limits the wait between deleting a topic and recreating it.
	maxChurnPause   = 30 * time.Millisecond
	maxChurnBatches = 6

	codeUnknownTopic   = 3
	codeTopicExists    = 36
	codeUnknownTopicID = 100
)

// topicState is the known state of a churn topic.
type topicState int

const (
	absent   topicState = iota // deletion acknowledged, or never created
	creating                   // requested, no response yet
	alive                      // creation acknowledged
	deleting                   // requested, no response yet
)

// churn repeatedly creates a topic, writes a few batches and deletes it, always under the same
// name. It is the only writer, so record n must have value n.
type churn struct {
	k         *killFault
	rng       *rand.Rand
	topic     rawclient.Topic
	state     topicState
	left      int // batches to write before the next deletion
	ids       map[[16]byte]struct{}
	deletedAt time.Time // just before the first attempt of the last deletion

	producer  batch.ProducerID // -1 if there is none
	next      batch.Sequence
	stored    int64     // records in the topic
	unacked   []byte    // a batch without a response
	firstSent time.Time // just before the first attempt of unacked
}

func newChurn(k *killFault, i int) *churn {
	return &churn{
		k:        k,
		rng:      k.Rand(100 + i),
		topic:    rawclient.Topic{Name: fmt.Sprintf("churn-%d", i)},
		ids:      make(map[[16]byte]struct{}),
		producer: -1,
	}
}

// connection verifies the topic's known state and continues from it until stop is closed.
func (t *churn) connection(ctx context.Context, conn *rawclient.Client, stop <-chan struct{}) error {
	if err := t.check(conn); err != nil {
		return err
	}
	for {
		if t.state == absent && !chaos.Rest(ctx, stop, chaos.UpTo(t.rng, maxChurnPause)) {
			return ctx.Err()
		}
		if t.k.Err() != nil {
			return nil
		}
		var err error
		switch t.state {
		case absent, creating:
			err = t.create(conn)
		case deleting:
			err = t.delete(conn)
		case alive:
			if t.left == 0 && t.unacked == nil {
				err = t.delete(conn)
			} else {
				err = t.write(conn)
			}
		}
		if err != nil {
			return err
		}
	}
}

// unexpected reports a violation if err is a non-retriable error code, and returns err.
func (t *churn) unexpected(err error) error {
	if code := (*rawclient.CodeError)(nil); errors.As(err, &code) && !retriable(code.Code) {
		t.k.Violate("%v", err)
	}
	return err
}

func codeOf(err error) int16 {
	if code := (*rawclient.CodeError)(nil); errors.As(err, &code) {
		return code.Code
	}
	return 0
}

// create creates the topic. It uses a new producer ID or, like a client that missed the deletion,
// continues with the previous one as long as that cannot have expired.
func (t *churn) create(conn *rawclient.Client) error {
	retrying := t.state == creating
	t.state = creating
	topic, err := rawtest.CreateTopic(conn, t.topic.Name, 1)
	if retrying && codeOf(err) == codeTopicExists {
		topic, err = rawtest.FindTopic(conn, t.topic.Name)
	}
	if err != nil {
		return t.unexpected(err)
	}
	if _, known := t.ids[topic.ID]; known {
		t.k.Violate("topic %s reuses an earlier topic ID", topic.Name)
	}
	if t.producer == -1 || t.rng.IntN(2) == 0 || time.Since(t.deletedAt) >= producerExpiry {
		id, epoch, err := conn.InitProducerID()
		if err != nil {
			return err // the next attempt finds the topic again
		}
		t.k.pool.CheckID(id, epoch)
		t.producer, t.next = id, 0
	}
	t.ids[topic.ID] = struct{}{}
	t.topic, t.state, t.stored, t.left = topic, alive, 0, t.rng.IntN(maxChurnBatches)
	return nil
}

// write retries the unacknowledged batch or sends a new one.
func (t *churn) write(conn *rawclient.Client) error {
	retry := t.unacked != nil
	if !retry {
		payload := history.AppendPayload(nil, history.Value{Number: t.stored}, t.rng.IntN(maxPayload))
		t.unacked, t.firstSent = rawclient.Idempotent(t.producer, 0, t.next, payload).Bytes(), time.Now()
	}
	a, err := conn.Produce(rawclient.ProduceVersion, t.topic, 0, t.unacked)
	switch {
	case retry && time.Since(t.firstSent) >= producerExpiry:
		t.abandon()
		return nil
	case err != nil:
		return err
	case retriable(a.Code):
		return rawproducer.ErrRetry
	case a.Code != 0 || a.Base != batch.Offset(t.stored):
		t.k.Violate("topic %s, producer %d: error code %d %s and offset %d for a valid batch, want offset %d",
			t.topic.Name, t.producer, a.Code, a.Text, a.Base, t.stored)
	}
	t.unacked = nil
	t.stored++
	t.next++
	t.left--
	return nil
}

// abandon moves on to deleting the topic after a retry came so late that the producer may have
// expired and the batch may be stored twice.
func (t *churn) abandon() {
	t.k.pool.Late.Add(1)
	t.unacked, t.producer = nil, -1
	t.state, t.deletedAt = deleting, time.Now()
}

func (t *churn) delete(conn *rawclient.Client) error {
	retrying := t.state == deleting
	if !retrying {
		t.state, t.deletedAt = deleting, time.Now()
	}
	if err := conn.DeleteTopic(t.topic.Name); err != nil && !(retrying && codeOf(err) == codeUnknownTopic) {
		return t.unexpected(err)
	}
	t.state = absent
	t.k.stats.topics.Add(1)
	notify(t.k.deleted)
	return t.check(conn)
}

// check verifies the topic's known state. A deleted topic must be absent by name and by ID. A
// created one must hold every acknowledged record; an unacknowledged batch is retried first.
func (t *churn) check(conn *rawclient.Client) error {
	switch t.state {
	case absent:
		return t.checkAbsent(conn)
	case alive:
		return t.checkAlive(conn)
	}
	return nil
}

func (t *churn) checkAbsent(conn *rawclient.Client) error {
	if _, err := rawtest.FindTopic(conn, t.topic.Name); codeOf(err) != codeUnknownTopic {
		if err == nil {
			t.k.Violate("deleted topic %s still exists", t.topic.Name)
		}
		return t.unexpected(err)
	}
	if len(t.ids) == 0 {
		return nil // never created
	}
	raw := rawclient.Plain([]byte("too late")).Bytes()
	a, err := conn.Produce(topicIDVersion, t.topic, 0, raw)
	if err == nil && a.Code != codeUnknownTopicID && !retriable(a.Code) {
		t.k.Violate("deleted topic %s: produce by topic ID got code %d", t.topic.Name, a.Code)
	}
	return err
}

// topicIDVersion is a Produce version that identifies topics by ID.
const topicIDVersion = 13

func (t *churn) checkAlive(conn *rawclient.Client) error {
	if t.unacked != nil {
		if time.Since(t.firstSent) >= producerExpiry {
			t.abandon()
			return nil
		}
		if err := t.write(conn); err != nil || t.state != alive {
			return err
		}
	}
	found, err := rawtest.FindTopic(conn, t.topic.Name)
	if err != nil {
		return t.unexpected(err)
	}
	if found.ID != t.topic.ID {
		t.k.Violate("topic %s changed its topic ID", t.topic.Name)
	}
	return t.read(conn)
}

// read checks that the topic holds exactly the acknowledged records.
func (t *churn) read(conn *rawclient.Client) error {
	log, end, err := conn.ReadLog(rawclient.FetchVersion, t.topic, 0)
	if err != nil {
		return t.unexpected(err)
	}
	n := int64(0)
	for _, b := range log {
		for _, payload := range b.Records {
			if v, err := history.ParsePayload(payload); err != nil || v.Number != n {
				t.k.Violate("topic %s offset %d holds %v, %v", t.topic.Name, n, v, err)
			}
			n++
		}
	}
	if n != t.stored || int64(end) != t.stored {
		t.k.Violate("topic %s holds %d records and ends at %d, want %d", t.topic.Name, n, end, t.stored)
	}
	return nil
}
