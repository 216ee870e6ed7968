//go:build integration

package main

import (
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/fakebroker"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

func newPacedFixture() *pacedProducer {
	c := newChaosTest(chaos.New("", io.Discard), config{fault: "full-disk", producers: 1})
	c.AddTopic(rawclient.Topic{Name: "t"}, 1)
	p := newPacedProducer(c, 0)
	p.raw.Begin(9, 0)
	return p
}

// response is the fake broker's response to one batch.
type response struct {
	code int16
	base int64
}

// produceClient returns a client that gets these produce responses in order. requests receives the
// number of requests once the client is closed.
func produceClient(t *testing.T, responses ...response) (c *rawclient.Client, requests <-chan int) {
	var all []kmsg.Response
	for _, r := range responses {
		all = append(all, fakebroker.Produced(r.code, r.base))
	}
	return fakebroker.Client(t, all...)
}

// Two batches are pipelined. Invalid responses are violations, and unstored batches stay pending.
func TestPipelinedResponsesAreChecked(t *testing.T) {
	storage, timedOut := response{harness.CodeStorage, -1}, response{harness.CodeTimedOut, -1}
	notLeader, outOfOrder := response{harness.CodeNotLeader, -1}, response{harness.CodeOutOfOrder, -1}
	for _, c := range []struct {
		name        string
		responses   []response
		pending     []int // indexes of the batches
		consecutive int64
		violation   string
	}{
		{"stored", []response{{0, 0}, {0, 7}}, nil, 0, ""},
		{"rejected", []response{storage, storage}, []int{0, 1}, 2, ""},
		{"gap after a rejection", []response{storage, outOfOrder}, []int{0, 1}, 1, ""},
		{"space for the first only", []response{{0, 0}, storage}, []int{1}, 1, ""},
		{"stored after a timeout", []response{timedOut, {0, 7}}, []int{0}, 0, ""},
		{"two timeouts", []response{timedOut, timedOut}, []int{0, 1}, 2 * fullAfter, ""},
		{"not ready", []response{notLeader, notLeader}, []int{0, 1}, 2, ""},
		{"out of order", []response{outOfOrder}, []int{0, 1}, 0, "error code 45"},
		{"second out of order", []response{{0, 0}, outOfOrder}, []int{1}, 0, "error code 45"},
		{"gap after a timeout", []response{timedOut, outOfOrder}, []int{0, 1}, fullAfter, "error code 45"},
		{"stored after a rejection", []response{storage, {0, 7}}, []int{0, 1}, 1, "previous batch was rejected"},
		{"fenced", []response{{47, -1}}, []int{0, 1}, 0, "error code 47"},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newPacedFixture()
			batches := []*rawproducer.Batch{p.raw.Next(0), p.raw.Next(0)}
			var wantErr error
			if c.violation != "" {
				wantErr = rawproducer.ErrInvalidResponse
			} else if len(c.pending) > 0 {
				wantErr = rawproducer.ErrRetry
			}
			conn, _ := produceClient(t, c.responses...)
			if err := p.raw.SendUnacked(conn); !errors.Is(err, wantErr) {
				t.Errorf("SendUnacked = %v, want %v", err, wantErr)
			}
			var want []*rawproducer.Batch
			for _, i := range c.pending {
				want = append(want, batches[i])
			}
			if got := p.raw.Unacked(); !slices.Equal(got, want) || p.stored.Load() != int64(2-len(want)) {
				t.Errorf("%d batches pending and %d stored, want batches %v pending", len(got), p.stored.Load(), c.pending)
			}
			if got := p.consecutive.Load(); got != c.consecutive {
				t.Errorf("consecutive rejections = %d, want %d", got, c.consecutive)
			}
			fakebroker.WantError(t, p.c.Err(), c.violation)
		})
	}
}

// Only the acknowledged batches that share the deduplication window with pending ones are resent.
func TestAckedBatchesAreVerified(t *testing.T) {
	for _, c := range []struct {
		name      string
		pending   int
		responses []response
		violation string
	}{
		{"same offsets", 0, []response{{0, 0}, {0, 1}, {0, 2}, {0, 3}, {0, 4}}, ""},
		{"two pending", 2, []response{{0, 2}, {0, 3}, {0, 4}}, ""},
		{"rejected", 4, []response{{harness.CodeStorage, -1}}, "error code 56"},
		{"different offset", 4, []response{{0, 5}}, "offset 5"},
		{"producer state lost", 4, []response{{harness.CodeOutOfOrder, -1}}, "error code 45"},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newPacedFixture()
			for i := range rawproducer.Window {
				if err := p.raw.Ack(p.raw.Next(0), batch.Offset(i)); err != nil {
					t.Fatal(err)
				}
			}
			for range c.pending {
				p.raw.Next(0)
			}
			conn, requests := produceClient(t, c.responses...)
			if err := p.raw.VerifyAcked(conn); err != nil {
				t.Fatal(err)
			}
			_ = conn.Close()
			if n := <-requests; n != len(c.responses) {
				t.Errorf("resent %d batches, want %d", n, len(c.responses))
			}
			fakebroker.WantError(t, p.c.Err(), c.violation)
		})
	}
}
