package partition

import (
	"bytes"
	"errors"
	"reflect"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
)

// noProbes is the ProbeLimit of a user at its limit.
type noProbes struct{}

func (noProbes) AllowProbe(bool) bool { return false }

// sendAtProbeLimit sends a batch as package producer does, for a user with noProbes.
func (n *clusterNode) sendAtProbeLimit(b []byte, known wire.Outcomes) Ack {
	n.c.T.Helper()
	p := newPending()
	p.batch = bytes.Clone(b)
	header, _ := batch.CheckProduce(b)
	must(n.c.T, n.p.Submit(&Submission{
		Batch: p.batch, Header: header, Acks: -1, Done: p,
		KeySource: &wire.KeySource{Outcomes: true, Isolates: true}, KnownConflicts: known, Probes: noProbes{},
	}))
	n.c.Until("a response", p.ended)
	return p.ack
}

func TestProbeLimitTreatsAConflictAndADuplicateAlike(t *testing.T) {
	_, l := keysCluster(t, func(s *Settings) { s.Keys.Conflict = keyrules.ConflictReject })
	wantAck(t, l.send("k=1"), 0, 0)

	conflict, duplicate := recordsOf(7, 0, "a=1 k=2"), recordsOf(8, 0, "b=1 k=1")
	wrong, right := l.sendAtProbeLimit(conflict, nil), l.sendAtProbeLimit(duplicate, nil)
	named, ok := errors.AsType[*keydedup.RecordsError](wrong.Err)
	if !ok || !errors.Is(named, keydedup.ErrProbeLimit) || named.Outcomes.Of(1) != wire.OutcomeDropped || !reflect.DeepEqual(wrong, right) {
		t.Fatalf("a conflict gets %+v and a duplicate %+v, want the same ErrProbeLimit with outcomes", wrong, right)
	}

	wantAck(t, l.sendAtProbeLimit(conflict, named.Outcomes), 1, 1)
	wantAck(t, l.sendAtProbeLimit(duplicate, named.Outcomes), 3, 1)
	wantRecords(t, l.p, "0:k=1 1:a=1 3:b=1")
	if len(l.conflicts) != 1 || !l.conflicts[0].Rejected || l.keyCounts.Conflicts != 1 {
		t.Errorf("copies = %+v, and %d conflicts are counted; want one rejected conflict", l.conflicts, l.keyCounts.Conflicts)
	}
}

// The rejection of a batch can use up the limit, and what it has said must still count.
func TestProbeLimitAcceptsTheRetryOfARejectedBatch(t *testing.T) {
	_, l := keysCluster(t, func(s *Settings) { s.Keys.Conflict = keyrules.ConflictReject })
	wantAck(t, l.send("k=1"), 0, 0)

	known := wire.NewOutcomes([]int32{0, 1}, []int32{1})
	wantAck(t, l.sendAtProbeLimit(recordsOf(7, 0, "k=1 k=2 a=1"), known), 1, 2)
}
