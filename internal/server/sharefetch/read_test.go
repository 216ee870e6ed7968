package sharefetch_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// member_test.go explains the texts of requests and responses.

// scriptedTurn is a leader that offers one turn, and locks the chosen ones among the described records.
type scriptedTurn struct {
	*queue
	offer  sharequeue.Offer
	chosen []batch.Offset
	got    chan sharequeue.Acquisition
}

// offerOnce replaces the leader of partition 0. The turn has the given first and last offsets.
func (h *harness) offerOnce(secret share.Secret, chosen []batch.Offset, bounds ...batch.Offset) *scriptedTurn {
	s := &scriptedTurn{queue: h.queues[0], chosen: chosen, got: make(chan sharequeue.Acquisition, 1)}
	s.offer = sharequeue.Offer{Secret: secret, ReadCommitted: true}
	for pair := range slices.Chunk(bounds, 2) {
		s.offer.Turn = append(s.offer.Turn, share.Range{First: pair[0], Next: pair[1] + 1})
	}
	s.ShareQueue = s
	return s
}

func (s *scriptedTurn) Fetch(_ *sharequeue.Acknowledgment, f sharequeue.Fetch) {
	if len(s.got) == 0 {
		f.Offer(s.offer)
	}
}

func (s *scriptedTurn) Acquire(a sharequeue.Acquisition) {
	var acquired []share.Acquired
	for _, offset := range s.chosen {
		acquired = append(acquired, share.Acquired{Range: share.Range{First: offset, Next: offset + 1}, Count: 1})
	}
	s.got <- a
	a.Done(acquired, nil)
}

func (s *scriptedTurn) wantRead(t *testing.T, want string) sharequeue.Acquisition {
	t.Helper()
	a := <-s.got
	if got := fmt.Sprint("read ", a.Read, ", records ", a.Records); got != want {
		t.Errorf("acquisition = %q, want %q", got, want)
	}
	return a
}

func TestTurnWithKeysReadsOnlyTheBatchesOfItsRanges(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		for range 10 {
			h.produceBatches(payments(100))
		}
		reads := h.countReads()
		secret := share.Secret{1}
		turn := h.offerOnce(secret, []batch.Offset{5, 901}, 5, 5, 70, 70, 450, 450, 898, 902)

		sent := h.member("a").limit(2).fetchBatches("partition 0", "partition 0: offset 5 (attempt 1), offset 901 (attempt 1)")
		a := turn.wantRead(t, "read [{5 6} {70 71} {450 451} {898 903}], records [{5 6} {70 71} {450 451} {898 900} {900 903}]")

		var keys []share.KeyHash
		for _, key := range []string{"5", "70", "50", "98", "99", "0", "1", "2"} {
			keys = append(keys, secret.Hasher().Hash([]byte(key)))
		}
		if !slices.Equal(a.Keys, keys) || a.Secret != secret || a.MaxRecords != 2 {
			t.Errorf("acquisition = %+v, want two records and the keys %v", a, keys)
		}

		stored := clientRecords(t, h.queues[0].Data)
		if !slices.Equal(clientRecords(t, sent), []string{stored[5], stored[901]}) || reads.Load() != 3 {
			t.Errorf("the response has %d bytes after %d reads, want two records after 3", len(sent), reads.Load())
		}
	})
}

func TestEachRangeOfATurnKnowsItsAbortedTransactions(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.produceBatches(recordOf(1), plainRecord(), recordOf(1), abortOf(1), recordOf(1), commitOf(1))
		turn := h.offerOnce(share.Secret{1}, []batch.Offset{4}, 0, 0, 2, 2, 4, 5)

		h.member("a").fetch("partition 0", "partition 0: offset 4 (attempt 1)")
		turn.wantRead(t, "read [{0 1} {2 3} {4 6}], records [{4 5}]")
	})
}

func TestTurnEndsAtTheLimitsOfBytesAndMemory(t *testing.T) {
	size := len(payments(100))
	for name, limit := range map[string]func(*harness, *member) (undo func()){
		"MaxBytes": func(_ *harness, m *member) func() {
			m.next.MaxBytes = int32(2*size + size/2)
			return func() {}
		},
		"memory": func(h *harness, _ *member) func() {
			budget := &h.Server.Budgets.ShareReads
			rest, _ := budget.Reserve(budget.Limit()-int64(request.BufferSize(2*size)), nil, nil)
			return rest.Release
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, h *harness) {
				for range 8 {
					h.produceBatches(payments(100))
				}
				m := h.member("a")
				defer limit(h, m)()
				turn := h.offerOnce(share.Secret{}, []batch.Offset{0}, 0, 99, 200, 299, 400, 499, 600, 699)

				m.fetch("partition 0", "partition 0: offset 0 (attempt 1)")
				want := "read [{0 100} {200 300}], records [{0 100} {200 300}]"
				if name == "memory" { // the buffer has room for three
					want = "read [{0 100} {200 300} {400 500}], records [{0 100} {200 300} {400 500}]"
				}
				turn.wantRead(t, want)
			})
		})
	}
}

func TestUndecodableBatchIsReportedWithoutARead(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		broken := payments(3)
		broken[batch.HeaderSize] = 0x7f
		h.produceBatches(kafkatest.Seal(broken), plainRecord())
		turn := h.offerOnce(share.Secret{1}, nil, 0, 3)

		h.member("a").fetch("partition 0", nothing)
		if a := turn.wantRead(t, "read [], records []"); a.Undecodable != (share.Range{Next: 3}) {
			t.Errorf("undecodable offsets = %v, want those of the first batch", a.Undecodable)
		}
	})
}
