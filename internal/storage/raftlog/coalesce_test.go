package raftlog

import (
	"math/rand/v2"
	"slices"
	"testing"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// randomMessage returns a random storage message for a term.
func randomMessage(rng *rand.Rand, term, next uint64) *pb.Message {
	m := &pb.Message{Type: pb.MsgStorageAppend.Enum()}
	if rng.IntN(3) == 0 {
		m.Term, m.Vote, m.Commit = new(term), new(rng.Uint64N(4)), new(next-1)
	}
	switch rng.IntN(20) {
	case 0:
		m.Entries = []*pb.Entry{entry(next, term, nil)}
	case 1:
		m.Snapshot = &pb.Snapshot{Metadata: &pb.SnapshotMetadata{Index: new(next)}}
	}
	for range rng.IntN(4) {
		r := &pb.Message{
			To: new(2 + rng.Uint64N(2)), From: new(uint64(1)), Term: new(term), Index: new(next - rng.Uint64N(min(next, 3))),
			Type: []pb.MessageType{pb.MsgAppResp, pb.MsgVoteResp, pb.MsgPreVoteResp}[rng.IntN(3)].Enum(),
		}
		if rng.IntN(3) == 0 {
			r.Reject = new(true)
		}
		m.Responses = append(m.Responses, r)
	}
	if rng.IntN(2) == 0 || m.Snapshot != nil {
		m.Responses = append(m.Responses, &pb.Message{
			Type: pb.MsgStorageAppendResp.Enum(), To: new(uint64(1)), Term: new(term), Index: new(next), Snapshot: m.Snapshot,
		})
	}
	return m
}

// The queue length is limited by the messages that change the log. These stay in order with their
// responses, the newest term and vote are kept, and a response is dropped only if a kept one
// subsumes it.
func TestCoalesceLimitsQueueAndLosesNothing(t *testing.T) {
	for seed := range testsize.Pick[uint64](5, 30) {
		rng := rand.New(rand.NewPCG(seed, 1))
		var pending, changing, given []*pb.Message
		var term, vote, next uint64 = 1, 0, 2
		rolls := 0 // rolls that are the first or follow a change
		after := true
		for range 3000 {
			if rng.IntN(10) == 0 {
				pending = coalesce(pending, nil)
				if after {
					rolls++
				}
				after = false
				continue
			}
			term += uint64(rng.IntN(30) / 29)
			m := randomMessage(rng, term, next)
			if m.Term != nil {
				vote = m.GetVote()
			}
			if changesLog(m) {
				next++
				after = true
				changing = append(changing, m)
			}
			given = append(given, m.GetResponses()...)
			pending = coalesce(pending, m)
		}
		if most := 3*len(changing) + 2; len(pending) > most {
			t.Fatalf("seed %d: %d messages queued for %d that change the log", seed, len(pending), len(changing))
		}
		checkPending(t, pending, changing, given, rolls)
		w := &Writer{}
		for _, m := range pending {
			if m.GetTerm() != 0 {
				w.term, w.vote = m.GetTerm(), m.GetVote()
			}
		}
		if w.vote != vote {
			t.Fatalf("seed %d: vote = %d, want %d", seed, w.vote, vote)
		}
	}
}

func checkPending(t *testing.T, pending, changing, given []*pb.Message, rolls int) {
	t.Helper()
	var got, left []*pb.Message
	for _, m := range pending {
		switch {
		case m == nil:
			rolls--
		case changesLog(m):
			got = append(got, m)
		case len(m.GetResponses()) > 2*3*2+1+4: // the first message had at most 4
			t.Fatalf("%d responses in one message", len(m.GetResponses()))
		}
		left = append(left, m.GetResponses()...)
	}
	if !slices.Equal(got, changing) || rolls != 0 {
		t.Fatalf("%d of %d log changes are queued, %d rolls are missing", len(got), len(changing), rolls)
	}
	at := 0
	for n, r := range given {
		if at < len(left) && left[at] == r {
			at++
			continue
		}
		subsumes := func(other *pb.Message) bool {
			higher := other.GetTerm() > r.GetTerm() || r.GetType() != pb.MsgAppResp || r.GetReject() || other.GetIndex() >= r.GetIndex()
			return other.GetType() == r.GetType() && other.GetTo() == r.GetTo() && other.GetReject() == r.GetReject() &&
				other.GetTerm() >= r.GetTerm() && higher
		}
		later := slices.IndexFunc(left[at:], subsumes)
		if before := r.GetType() == pb.MsgAppResp && slices.ContainsFunc(left, subsumes); later < 0 && !before {
			t.Fatalf("response %d (%v) was dropped, and none subsumes it", n, r)
		}
		if r.GetSnapshot() != nil {
			t.Fatalf("response %d with a snapshot was dropped", n)
		}
	}
	if at != len(left) {
		t.Fatalf("%d responses are out of order", len(left)-at)
	}
}

// quietLogger discards Raft's log messages.
type quietLogger struct{ raft.DefaultLogger }

func (*quietLogger) Debugf(string, ...any)   {}
func (*quietLogger) Infof(string, ...any)    {}
func (*quietLogger) Warningf(string, ...any) {}

// waitingFollower is a replica whose Raft node keeps running while its writer waits for the disk.
type waitingFollower struct {
	*followerScript
	node   *raft.RawNode
	sent   []*pb.Message // responses to other replicas
	stable int           // number of MsgStorageAppendResp delivered to Raft
}

func newWaitingFollower(t *testing.T) *waitingFollower {
	t.Helper()
	mem := newStateFS(t)
	f := &waitingFollower{followerScript: newFollowerScript(t, 1, mem, mem)}
	must(t, f.open(boot1))
	node, err := raft.NewRawNode(&raft.Config{
		ID: uint64(logReplica), ElectionTick: 10, HeartbeatTick: 1, Storage: f.log, Applied: 1, AsyncStorageWrites: true,
		MaxSizePerMsg: 1 << 20, MaxInflightMsgs: 64, CheckQuorum: true, PreVote: true, Logger: &quietLogger{},
	})
	must(t, err)
	f.node = node
	return f
}

// processReady submits Raft's storage messages to the writer.
func (f *waitingFollower) processReady() {
	for f.node.HasReady() {
		f.log.BeginReady()
		ready := f.node.Ready()
		f.log.EndReady()
		for _, m := range ready.Messages {
			if m.GetType() == pb.MsgStorageAppend {
				f.log.Staged(m.GetEntries())
				f.w.Submit(m)
			}
		}
	}
}

func (f *waitingFollower) step(t *testing.T, m *pb.Message) {
	t.Helper()
	m.To = new(uint64(logReplica))
	must(t, f.node.Step(m))
	f.processReady()
}

// flushAll flushes everything and delivers the responses.
func (f *waitingFollower) flushAll(t *testing.T) {
	t.Helper()
	for f.responses = nil; f.flush.Step(); f.responses = nil {
		for _, m := range f.responses {
			if m.GetTo() != uint64(logReplica) {
				f.sent = append(f.sent, m)
				continue
			}
			if m.GetType() == pb.MsgStorageAppendResp {
				f.stable++
			}
			must(t, f.node.Step(m))
		}
		f.processReady()
	}
	must(t, f.failed)
}

// While a follower waits for disk space, successive leaders probe it and request votes for days,
// and it campaigns itself. Its queue does not grow. Once there is space, Raft and the last leader
// learn what is durable.
func TestParkedFollowerQueueDoesNotGrow(t *testing.T) {
	f := newWaitingFollower(t)
	other := func(n uint64) *uint64 { return new(uint64(logReplica) + n<<32) }
	app := func(from, term, index, logTerm uint64, entries ...*pb.Entry) *pb.Message {
		return &pb.Message{
			Type: pb.MsgApp.Enum(), From: other(from), Term: new(term), Index: new(index), LogTerm: new(logTerm), Entries: entries,
		}
	}
	f.step(t, app(1, 5, 1, 1, entry(2, 5, nil), entry(3, 5, nil)))
	leader, term := uint64(1), uint64(5)
	for n := range 20_000 {
		f.step(t, app(leader, term, 3, 5))
		f.step(t, app(leader, term, 9, 5)) // rejected
		if n%50 == 0 {
			// the follower times out and campaigns, and another replica is elected
			for range 40 {
				f.node.Tick()
			}
			f.processReady()
			leader, term = 3-leader, term+1
			for _, kind := range []pb.MessageType{pb.MsgPreVote, pb.MsgVote} {
				f.step(t, &pb.Message{
					Type: kind.Enum(), From: other(leader), Term: new(term), Index: new(uint64(3)), LogTerm: new(uint64(5)),
				})
			}
		}
	}
	responses := 0
	for _, m := range f.w.pending {
		responses += len(m.GetResponses())
	}
	if len(f.w.pending) > 2 || responses > 16 {
		t.Fatalf("queued %d messages with %d responses, want at most 2 and 16", len(f.w.pending), responses)
	}
	f.flushAll(t)
	accepted := slices.ContainsFunc(f.sent, func(m *pb.Message) bool {
		return m.GetType() == pb.MsgAppResp && m.GetTo() == *other(leader) && m.GetTerm() == term && !m.GetReject() && m.GetIndex() == 3
	})
	if !accepted {
		t.Fatalf("leader of term %d got no acknowledgment: %v", term, f.sent)
	}
	if known, _ := f.cfg.State.Group(1); known.Term != term || known.Vote != *other(leader) {
		t.Fatalf("recorded term %d and vote %x, want term %d and the leader", known.Term, known.Vote, term)
	}
	f.stable = 0
	f.step(t, app(leader, term, 3, 5))
	if f.flushAll(t); f.stable != 0 {
		t.Fatal("Raft does not know that its log is durable")
	}
	must(t, f.close())
}
