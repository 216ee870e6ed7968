package producer

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// smallTopic gives topic t a max.message.bytes of 1,000.
var smallTopic = Option(producerconfig.NewOption(func(o *producerconfig.Options) { o.Topics = map[string]int{"t": 1000} }))

// A rejection concerns only its own records. It must neither appear in a later error, nor keep the end
// of a wait from reaching all records.
func TestRejectionLeavesNoTrace(t *testing.T) {
	t.Parallel()
	oversized := strings.Repeat("x", 2000)
	ended, cancel := context.WithCancel(t.Context())
	cancel()

	for _, rejection := range []*kerr.Error{kerr.MessageTooLarge, kerr.InvalidRecord, kerr.TopicAuthorizationFailed} {
		for cause, end := range map[error]func(*Producer){
			ErrTimeout: expire,
			ErrClosed:  func(p *Producer) { _ = p.Shutdown(ended) },
		} {
			b := startScripted(t)
			p := open(t, b.addr(), eager, smallTopic)
			first := sendLater(t, p, oversized)
			(<-b.attempts).respond(rejection)
			wantOutcome(t, <-first, ErrNotStored, rejection)

			inFlight := sendLater(t, p, oversized)
			<-b.attempts
			behind := sendLater(t, p, "behind")
			end(p)

			for outcome, err := range map[error]error{ErrInDoubt: <-inFlight, ErrNotStored: <-behind} {
				if wantOutcome(t, err, outcome, cause); errors.Is(err, rejection) {
					t.Errorf("error = %v, want none with the earlier %s", err, rejection.Message)
				}
			}
		}
	}
}

// After a restore, a topic has its ID and lower leader epochs.
func TestLowerLeaderEpochIsAcceptedAtLast(t *testing.T) {
	leaderless := newPartition(nil, 0)
	leaderless.setLeader(unknown, 9)
	leaderless.setLeader(2, 3)

	r := newPartitionRun(t, 0)
	r.partition.setLeader(1, 9)
	b := r.sender.add(r.partition, new(encodableRecord), send{})
	r.sendNext()
	r.sender.endAttempt(b, 1, noResponse(1, errOmitted, true))
	r.partition.setLeader(2, 3)

	if leaderless.leader != 2 || r.partition.leader != 2 {
		t.Errorf("the leader is %d after none and %d after a failed attempt, want 2", leaderless.leader, r.partition.leader)
	}
}

// No record without a key goes to such a partition, so none would ask for its leader.
func TestPartitionWithoutLeaderIsLookedUpAgain(t *testing.T) {
	for leader, want := range map[int32]time.Duration{1: time.Hour, unknown: metadataRetryAge} {
		metadata := &kmsg.MetadataResponseTopic{Partitions: []kmsg.MetadataResponseTopicPartition{{Leader: leader}}}
		known := newTopic("t", metadata, 1000)
		now := time.Now()
		s := &sender{topics: map[string]*topic{"t": known}, refresh: job{began: now, due: now.Add(time.Hour)}}

		if s.updateTopic(known, metadata); s.refresh.due.Sub(now) != want {
			t.Errorf("leader %d: the next refresh is in %v, want %v", leader, s.refresh.due.Sub(now), want)
		}
	}
}

// Otherwise each partition would connect and log in by itself.
func TestLostConnectionDelaysAllPartitionsOfItsBroker(t *testing.T) {
	t.Parallel()
	b := startScripted(t)
	p := open(t, b.addr(), "linger.ms=0;retries=0;retry.backoff.ms=3600000;retry.backoff.max.ms=3600000")

	result := sendLater(t, p, "lost")
	(<-b.attempts).conn.Close()
	wantOutcome(t, <-result, ErrInDoubt)

	sendTo(t, p, Record{Topic: "other"})
	if count := requestsInFlight(p); count != 0 {
		t.Errorf("%d requests have started during the backoff", count)
	}
}

func TestSmallBatchAfterALargeOneTakesLittleMemory(t *testing.T) {
	r := newPartitionRun(t, 0)
	large := new(encodableRecord)
	if err := large.set(r.sender.config, &Record{Value: make([]byte, 600_000)}, nil); err != nil {
		t.Fatal(err)
	}
	r.sender.add(r.partition, large, send{})
	r.drain()

	if b := r.sender.add(r.partition, new(encodableRecord), send{}); cap(b.data) > batchBytesMin {
		t.Errorf("a batch of %d bytes takes %d", len(b.data), cap(b.data))
	}
}

func TestRefusedLoginStoresNothingWithoutAcks(t *testing.T) {
	t.Parallel()
	b := startScripted(t)
	p := open(t, b.addr(), noTimeouts+"acks=0", WithPassword(Plain, "app", "hunter2"))

	// This learns of the topic without opening the connection for Produce.
	wantOutcome(t, <-sendTo(t, p, Record{Topic: "t", Partition: new(int32(9))}), ErrNotStored)
	b.refusing.Store(true)

	wantOutcome(t, sendOne(t, p), ErrNotStored, ErrAuthentication)
}
