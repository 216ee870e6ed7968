//go:build integration

package main

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/fakebroker"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

func newKillFixture() *killFault {
	c := newChaosTest(chaos.New("", io.Discard), config{fault: "kill", producers: 1}).fault.(*killFault)
	c.AddTopic(rawclient.Topic{Name: "t"}, 1)
	c.producers = []*rawproducer.Producer{newBurstProducer(c, 0)}
	return c
}

// fakeClient returns a client that gets these responses in order.
func fakeClient(t *testing.T, responses ...kmsg.Response) *rawclient.Client {
	c, _ := fakebroker.Client(t, responses...)
	return c
}

func producerID(id int64) kmsg.Response {
	a := kmsg.NewPtrInitProducerIDResponse()
	a.ProducerID = id
	return a
}

// The window holds two batches: the first acknowledged at offset 0, the second unacknowledged.
func TestConfirmChecksRetryResponses(t *testing.T) {
	produced := fakebroker.Produced
	for _, test := range []struct {
		name      string
		responses []kmsg.Response
		violation string
		err       error
	}{
		{"same offsets twice", []kmsg.Response{produced(0, 0), produced(0, 7), produced(0, 0), produced(0, 7)}, "", nil},
		{"different offset", []kmsg.Response{produced(0, 8)}, "retry got offset 8", rawproducer.ErrInvalidResponse},
		{"different offset in the second pass", []kmsg.Response{produced(0, 0), produced(0, 7), produced(0, 0), produced(0, 9)},
			"retry got offset 9", rawproducer.ErrInvalidResponse},
		{"out of order", []kmsg.Response{produced(45, -1)}, "error code 45", rawproducer.ErrInvalidResponse},
		{"second out of order", []kmsg.Response{produced(0, 0), produced(45, -1)}, "error code 45", rawproducer.ErrInvalidResponse},
		{"fenced", []kmsg.Response{produced(47, -1)}, "error code 47", rawproducer.ErrInvalidResponse},
		{"unknown topic", []kmsg.Response{produced(3, -1)}, "error code 3", rawproducer.ErrInvalidResponse},
		{"not ready", []kmsg.Response{produced(6, -1), produced(45, -1)}, "", rawproducer.ErrRetry},
		{"timed out", []kmsg.Response{produced(0, 0), produced(7, -1)}, "", rawproducer.ErrRetry},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { // in virtual time the producer cannot expire
				c := newKillFixture()
				p := c.producers[0]
				p.Begin(4, 0)
				if err := p.Ack(p.Next(0), 0); err != nil {
					t.Fatal(err)
				}
				p.Next(0)
				if err := p.Confirm(fakeClient(t, test.responses...)); !errors.Is(err, test.err) {
					t.Errorf("Confirm = %v, want %v", err, test.err)
				}
				fakebroker.WantError(t, c.Err(), test.violation)
			})
		})
	}
}

func recordsDeleted(code int16, logStart int64) kmsg.Response {
	a := kmsg.NewPtrDeleteRecordsResponse()
	topic := kmsg.NewDeleteRecordsResponseTopic()
	p := kmsg.NewDeleteRecordsResponseTopicPartition()
	p.ErrorCode, p.LowWatermark = code, logStart
	topic.Partitions = append(topic.Partitions, p)
	a.Topics = append(a.Topics, topic)
	return a
}

func described(code int16, id byte) kmsg.Response {
	a := kmsg.NewPtrMetadataResponse()
	topic := kmsg.NewMetadataResponseTopic()
	topic.Topic, topic.ErrorCode, topic.TopicID = kmsg.StringPtr("churn-0"), code, [16]byte{id}
	a.Topics = append(a.Topics, topic)
	return a
}

func TestTrimChecksLogStartOffset(t *testing.T) {
	for _, test := range []struct {
		name      string
		before    batch.Offset
		resp      kmsg.Response
		kept      int64
		violation string
	}{
		{"as requested", 7, recordsDeleted(0, 7), 7, ""},
		{"as requested earlier", 3, recordsDeleted(0, 5), 5, ""}, // that request got no response
		{"retriable error", 7, recordsDeleted(harness.CodeStorage, -1), 0, ""},
		{"too little", 7, recordsDeleted(0, 6), 6, "log start offset is 6"},
		{"too much", 7, recordsDeleted(0, 8), 8, "log start offset is 8"},
		{"rejected", 7, recordsDeleted(harness.CodeOffsetOutOfRange, -1), 0, "error code 1"},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := newKillFixture()
			p := c.Partitions[0]
			p.RequestedStart.Store(5)
			_ = newTrimmer(c).delete(fakeClient(t, test.resp), p, test.before)
			if p.ConfirmedStart.Load() != test.kept {
				t.Errorf("ConfirmedStart = %d, want %d", p.ConfirmedStart.Load(), test.kept)
			}
			fakebroker.WantError(t, c.Err(), test.violation)
		})
	}
	c := newKillFixture()
	if err := newTrimmer(c).trim(fakeClient(t, fakebroker.Listed(3), fakebroker.Listed(3)), c.Partitions[0]); err != nil || c.Partitions[0].RequestedStart.Load() != 0 {
		t.Errorf("trim of an empty partition = %v with RequestedStart %d, want nil and 0", err, c.Partitions[0].RequestedStart.Load())
	}
}

func TestChurnDetectsViolations(t *testing.T) {
	record := rawclient.Plain(history.AppendPayload(nil, history.Value{}, 40)).Bytes()
	for _, test := range []struct {
		name      string
		life      topicState
		responses []kmsg.Response
		violation string
	}{
		{"deleted", absent, []kmsg.Response{described(codeUnknownTopic, 0), fakebroker.Produced(codeUnknownTopicID, -1)}, ""},
		{"deleted topic exists", absent, []kmsg.Response{described(0, 1)}, "still exists"},
		{"deleted topic accepts a batch", absent, []kmsg.Response{described(codeUnknownTopic, 0), fakebroker.Produced(0, 1)}, "got code 0"},
		{"unchanged", alive, []kmsg.Response{described(0, 1), fakebroker.Listed(0), fakebroker.Listed(1), fakebroker.Fetched(0, 0, 1, record)}, ""},
		{"created topic is missing", alive, []kmsg.Response{described(codeUnknownTopic, 0)}, "error code 3"},
		{"different topic ID", alive, []kmsg.Response{described(0, 2), fakebroker.Listed(0), fakebroker.Listed(1), fakebroker.Fetched(0, 0, 1, record)}, "changed its topic ID"},
		{"empty", alive, []kmsg.Response{described(0, 1), fakebroker.Listed(0), fakebroker.Listed(0)}, "holds 0 records"},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := newKillFixture()
			churn := newChurn(c, 0)
			churn.state, churn.topic.ID, churn.stored = test.life, [16]byte{1}, 1
			churn.ids[churn.topic.ID] = struct{}{}
			_ = churn.check(fakeClient(t, test.responses...))
			fakebroker.WantError(t, c.Err(), test.violation)
		})
	}
}

func TestFloodKeepsBatchUntilAcked(t *testing.T) {
	for _, test := range []struct {
		name      string
		resp      kmsg.Response
		unacked   bool
		violation string
	}{
		{"stored", fakebroker.Produced(0, 3), false, ""},
		{"producer limit", fakebroker.Produced(harness.CodeNotEnoughReplicas, -1), true, ""},
		{"not ready", fakebroker.Produced(harness.CodeNotLeader, -1), true, ""},
		{"out of order", fakebroker.Produced(45, -1), true, "error code 45"},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := newKillFixture()
			f := newFlood(c, 1)
			conn := fakeClient(t, producerID(9), test.resp)
			if err := f.nextBatch(conn); err != nil {
				t.Fatal(err)
			}
			_, _ = f.send(conn)
			if (f.unacked != nil) != test.unacked {
				t.Errorf("batch unacknowledged = %v, want %v", f.unacked != nil, test.unacked)
			}
			fakebroker.WantError(t, c.Err(), test.violation)
		})
	}
}
