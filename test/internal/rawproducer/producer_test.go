//go:build integration

package rawproducer

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/fakebroker"
	"github.com/oncemq/oncemq/test/internal/harness"
)

// The chaos tests check the response rules with their own configurations.

const testExpiry = time.Hour

// newProducer returns a producer with ID 4 for two partitions.
func newProducer(seed uint64) *Producer {
	h := harness.New()
	h.AddTopic(rawclient.Topic{Name: "t"}, 2)
	pool := NewPool(h, Config{
		MaxPayload:    100,
		Rejected:      []int16{harness.CodeNotLeader, harness.CodeNotEnoughReplicas},
		Indeterminate: []int16{harness.CodeTimedOut, harness.CodeNotEnoughReplicasAfterAppend},
		Expiry:        testExpiry,
		Load:          Load{Nodes: 1, AbandonOneIn: 2},
	})
	p := pool.New(0, rand.New(rand.NewPCG(seed, 0)), h.Partitions...)
	pool.CheckID(4, 0)
	p.Begin(4, 0)
	return p
}

func fakeClient(t *testing.T, responses ...kmsg.Response) *rawclient.Client {
	conn, _ := fakebroker.Client(t, responses...)
	return conn
}

// newSession returns a session whose side connection gets these responses.
func newSession(t *testing.T, p *Producer, responses ...kmsg.Response) *session {
	load := p.pool.cfg.Load
	load.Dial = func(int) harness.Dialer {
		return func(context.Context) (*rawclient.Client, func(), error) {
			return fakeClient(t, responses...), func() {}, nil
		}
	}
	return &session{Producer: p, load: &load, side: make(map[int]sideConn)}
}

func TestProducerIDIsCheckedAfterEachFault(t *testing.T) {
	for _, test := range []struct {
		name      string
		resp      kmsg.InitProducerIDResponse
		violation string
		fails     bool
	}{
		{"new", kmsg.InitProducerIDResponse{ProducerID: 9}, "", false},
		{"reused", kmsg.InitProducerIDResponse{ProducerID: 4}, "ID 4 was issued twice", false},
		{"nonzero epoch", kmsg.InitProducerIDResponse{ProducerID: 9, ProducerEpoch: 1}, "with epoch 1", false},
		{"loading", kmsg.InitProducerIDResponse{ErrorCode: harness.CodeCoordinatorLoading}, "", true},
		{"rejected", kmsg.InitProducerIDResponse{ErrorCode: 31}, "error code 31", true},
	} {
		t.Run(test.name, func(t *testing.T) {
			p := newProducer(1)
			if err := newSession(t, p, &test.resp).renewID(t.Context(), true); (err != nil) != test.fails {
				t.Errorf("renewID = %v, want failure: %v", err, test.fails)
			}
			fakebroker.WantError(t, p.pool.h.Err(), test.violation)
		})
	}
}

func TestWindowKeepsLastFiveAndSequenceWraps(t *testing.T) {
	p := newProducer(1)
	p.streams[0].next = 2147483647
	var all []*Batch
	for range 8 {
		all = append(all, p.Next(0))
	}
	if got := p.streams[0].recent; len(got) != Window || got[0] != all[3] || got[4] != all[7] {
		t.Errorf("kept %d batches, want the last %d", len(got), Window)
	}
	batches, err := rawclient.ReadBatches(all[1].bytes)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := batches[0].Sequence, batch.Sequence(all[0].count-1); got != want {
		t.Errorf("sequence after the wrap = %d, want %d", got, want)
	}
}

func TestRetryAfterExpiryIsNotChecked(t *testing.T) {
	for late, violation := range map[bool]string{false: "retry got offset 7", true: ""} {
		p := newProducer(1)
		b := p.Next(0)
		if err := p.Ack(b, 0); err != nil {
			t.Fatal(err)
		}
		if late {
			b.stream.touched = time.Now().Add(-testExpiry)
		}
		if err := p.resend(fakeClient(t, fakebroker.Produced(0, 7)), []*Batch{b}); errors.Is(err, errLate) != late {
			t.Errorf("late = %v: resend = %v", late, err)
		}
		fakebroker.WantError(t, p.pool.h.Err(), violation)
	}
}

// Batches are not resent to a partition on which the producer may have expired. If one of them was
// unacknowledged, the producer needs a new ID, even after an interrupted Confirm.
func TestConfirmSkipsExpiredPartition(t *testing.T) {
	for _, unacked := range []bool{false, true} {
		p := newProducer(1)
		b := p.Next(0)
		if !unacked {
			b.base = 0
		}
		b.stream.touched = time.Now().Add(-testExpiry)
		p.Next(1)
		if err := p.Confirm(fakeClient(t, fakebroker.Produced(harness.CodeNotLeader, -1))); !errors.Is(err, ErrRetry) {
			t.Fatalf("Confirm = %v, want %v", err, ErrRetry)
		}
		if err := p.Confirm(fakeClient(t, fakebroker.Produced(0, 0), fakebroker.Produced(0, 0))); err != nil {
			t.Fatal(err)
		}
		if n := len(b.stream.recent); n > 0 {
			t.Errorf("unacked = %v: kept %d batches, want 0", unacked, n)
		}
		if err := newSession(t, p, &kmsg.InitProducerIDResponse{ProducerID: 9}).renewID(t.Context(), false); err != nil {
			t.Fatal(err)
		}
		if unacked && p.id != 9 {
			t.Errorf("producer ID = %d, want 9", p.id)
		}
	}
}

// A batch may only be abandoned if its only attempt was rejected. It must then be absent.
func TestOnlyRejectedBatchIsAbandoned(t *testing.T) {
	for _, test := range []struct {
		name     string
		code     int16
		attempts int
		want     bool
	}{
		{"not leader", harness.CodeNotLeader, 1, true},
		{"not enough replicas", harness.CodeNotEnoughReplicas, 1, true},
		{"rejected but sent before", harness.CodeNotLeader, 2, false},
		{"not enough replicas after append", harness.CodeNotEnoughReplicasAfterAppend, 1, false},
		{"timed out", harness.CodeTimedOut, 1, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			ever := false
			for seed := range uint64(20) {
				s := newSession(t, newProducer(seed))
				b := s.Next(0)
				b.Attempts = test.attempts
				s.conn, s.inFlight = fakeClient(t, fakebroker.Produced(test.code, -1)), []*Batch{b}
				if err := s.conn.SendAll(s.requests(b)...); err != nil {
					t.Fatal(err)
				}
				abandoned := errors.Is(s.drainTo(0), errAbandoned)
				ever = ever || abandoned
				b.stream.History.Read(history.Read{End: 1, Records: []history.Record{{}}})
				if result := b.stream.History.Check(); abandoned == (result.Phantom == 0) {
					t.Errorf("abandoned = %v, and finding the batch gives %v", abandoned, result)
				}
			}
			if ever != test.want {
				t.Errorf("abandoned = %v, want %v", ever, test.want)
			}
		})
	}
}

func TestFailureOnOnePartitionDoesNotExplainGapOnAnother(t *testing.T) {
	p := newProducer(1)
	p.Next(0)
	p.Next(1)
	conn := fakeClient(t, fakebroker.Produced(harness.CodeNotLeader, -1), fakebroker.Produced(harness.CodeOutOfOrder, -1))
	if err := p.SendUnacked(conn); !errors.Is(err, ErrInvalidResponse) {
		t.Errorf("SendUnacked = %v, want %v", err, ErrInvalidResponse)
	}
	fakebroker.WantError(t, p.pool.h.Err(), "t/1: error code 45")
}

func TestMalformedResponseIsViolation(t *testing.T) {
	p := newProducer(1)
	p.Next(0)
	if err := p.SendUnacked(fakeClient(t, kmsg.NewPtrProduceResponse())); !errors.Is(err, ErrInvalidResponse) {
		t.Errorf("SendUnacked = %v, want %v", err, ErrInvalidResponse)
	}
	fakebroker.WantError(t, p.pool.h.Err(), "one partition")
}
