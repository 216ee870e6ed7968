package main

import (
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/fakebroker"
	"github.com/oncemq/oncemq/test/internal/harness"
)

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

// wantViolation requires a violation that contains the text, or none if the text is empty.
func wantViolation(t *testing.T, c *chaosTest, violation string) {
	t.Helper()
	violations := c.Err()
	if violation == "" && violations != nil {
		t.Errorf("unexpected violation: %v", violations)
	}
	if violation != "" && (!errors.Is(violations, harness.ErrViolated) || !strings.Contains(violations.Error(), violation)) {
		t.Errorf("violations = %v, want %q", violations, violation)
	}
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
			c := newFixture()
			p := c.Partitions[0]
			p.RequestedStart.Store(5)
			_ = newTrimmer(c).delete(fakeClient(t, test.resp), p, test.before)
			if p.ConfirmedStart.Load() != test.kept {
				t.Errorf("ConfirmedStart = %d, want %d", p.ConfirmedStart.Load(), test.kept)
			}
			wantViolation(t, c, test.violation)
		})
	}
	c := newFixture()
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
			c := newFixture()
			churn := newChurn(c, 0)
			churn.state, churn.topic.ID, churn.stored = test.life, [16]byte{1}, 1
			churn.ids[churn.topic.ID] = struct{}{}
			_ = churn.check(fakeClient(t, test.responses...))
			wantViolation(t, c, test.violation)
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
			c := newFixture()
			f := newFlood(c, 1)
			conn := fakeClient(t, producerID(9), test.resp)
			if err := f.nextBatch(conn); err != nil {
				t.Fatal(err)
			}
			_, _ = f.send(conn)
			if (f.unacked != nil) != test.unacked {
				t.Errorf("batch unacknowledged = %v, want %v", f.unacked != nil, test.unacked)
			}
			wantViolation(t, c, test.violation)
		})
	}
}
