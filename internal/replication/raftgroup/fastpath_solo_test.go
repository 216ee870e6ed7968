package raftgroup

import (
	"bytes"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

const soloSelf, soloLearner raftid.Replica = 1<<32 | 1, 2<<32 | 1

// soloRig drives the Core of an only member by hand, as its state machine and its writer's sink.
type soloRig struct {
	StateMachine
	t        *testing.T
	core     *Core
	flushers *raftlog.Flushers
	writer   *raftlog.Writer

	responses []*pb.Message // flushed, and not yet given to the Core
	durable   raftid.Index  // the last entry that the Core has been told is durable
	applied   []string
	elections int
}

func newSoloRig(t *testing.T, withRaft bool) *soloRig {
	log, state := newLogAndState(t)
	r := &soloRig{t: t, flushers: raftlog.NewFlushers(0, state, raftlog.Events{})}
	r.writer = r.flushers.NewWriter(log, r)
	var err error
	r.core, err = NewCore(soloSelf, Config{Log: log, Logger: slog.New(slog.DiscardHandler)}, r)
	r.check(err)
	r.core.open(time.Time{}, false)
	if r.advance(); withRaft {
		r.core.becomeReplicated()
	}
	r.settle()
	return r
}

func (r *soloRig) check(err error) {
	if r.t.Helper(); err != nil {
		r.t.Fatal(err)
	}
}

func (r *soloRig) StartServing()    { r.elections++ }
func (r *soloRig) Replicated()      {}
func (r *soloRig) Failed(err error) { r.check(err) }

func (r *soloRig) Apply(_ time.Time, e *pb.Entry) error {
	if raftid.Index(e.GetIndex()) > r.durable {
		r.t.Errorf("entry %d is applied, but only %d is durable", e.GetIndex(), r.durable)
	}
	r.applied = append(r.applied, fmt.Sprintf("%d/%d %s", e.GetIndex(), e.GetTerm(), e.GetData()))
	return nil
}

func (r *soloRig) Flushed(responses []*pb.Message, _ []raftid.Index) {
	r.responses = append(r.responses, responses...)
}

func (r *soloRig) advance() {
	store, err := r.core.advance(time.Time{})
	r.check(err)
	for _, m := range store {
		r.writer.Submit(m)
	}
}

func (r *soloRig) deliver() {
	if len(r.responses) > 0 {
		r.durable = r.core.log.Segments().LastIndex()
	}
	r.check(r.core.step(time.Time{}, r.responses))
	r.responses = nil
}

func (r *soloRig) settle() {
	for r.advance(); r.flushers.Step() || len(r.responses) > 0; r.advance() {
		r.deliver()
	}
}

// run takes random steps, adds a learner wherever they end, and takes some more.
func (r *soloRig) run(seed uint64) {
	random := rand.New(rand.NewPCG(seed, 0))
	steps := func() {
		for range random.IntN(12) {
			switch random.IntN(4) {
			case 0:
				data := raftlog.EncodeCommand(seglog.KindClock, fmt.Appendf(nil, "%08d", random.IntN(1e8)))
				_, err := r.core.Propose([]*pb.Entry{{Data: data}, {}}[:1+random.IntN(2)])
				r.check(err)
				clear(data) // the caller may reuse it
			case 1:
				r.advance()
			case 2:
				r.flushers.Step()
			default:
				r.deliver()
			}
		}
	}
	steps()
	r.deliver()
	r.advance()
	progress, err := r.core.progress(time.Time{})
	if r.check(err); progress[0].Match != r.core.applied {
		r.t.Errorf("match index = %d, want %d", progress[0].Match, r.core.applied)
	}
	steps()
	change := pb.ConfChangeSingle{Type: pb.ConfChangeAddLearnerNode.Enum(), NodeId: new(uint64(soloLearner))}
	if !r.core.proposeChange(&pb.ConfChangeV2{Changes: []*pb.ConfChangeSingle{&change}}) {
		r.t.Fatal("Raft rejected the membership entry")
	}
	steps()
	r.settle()
}

// outcome describes the stored log, the applied entries and Raft's state.
func (r *soloRig) outcome() []byte {
	stored, err := r.core.log.Entries(2, uint64(r.core.lastIndex)+1, 1<<20)
	r.check(err)
	s := r.core.node.Status()
	out := fmt.Appendln(nil, r.applied, r.elections, r.core.members, r.core.commit,
		s.RaftState, s.GetTerm(), s.GetVote(), s.GetCommit(), s.Applied, s.Progress[uint64(soloSelf)].Match)
	for _, e := range stored {
		out = fmt.Appendf(out, "%d/%d %v %q\n", e.GetIndex(), e.GetTerm(), e.GetType(), e.GetData())
	}
	return out
}

// A replica that runs without Raft while it is alone ends exactly like one that always uses Raft,
// whatever is in flight when it gets another member.
func TestSoloEndsLikeRaft(t *testing.T) {
	for seed := range testsize.Pick[uint64](30, 300) {
		solo, reference := newSoloRig(t, false), newSoloRig(t, true)
		if !solo.core.solo.active || reference.core.solo.active {
			t.Fatal("exactly one of the replicas must use Raft")
		}
		solo.run(seed)
		reference.run(seed)
		if !slices.Equal(solo.core.members.Learners, []raftid.Replica{soloLearner}) || solo.core.applied != solo.core.lastIndex {
			t.Fatalf("seed %d: members %+v, applied %d of %d", seed, solo.core.members, solo.core.applied, solo.core.lastIndex)
		}
		if got, want := solo.outcome(), reference.outcome(); !bytes.Equal(got, want) {
			t.Fatalf("seed %d: without Raft:\n%s\nwith Raft:\n%s", seed, got, want)
		}
	}
}

// A pooled buffer is rebuilt from its first byte, so all sizes of a pool must have the same capacity.
func TestPayloadPoolsHaveOneSizeEach(t *testing.T) {
	data := bytes.Repeat([]byte{1}, 1<<pooledMaxBits+1)
	sizes := make(map[any]int)
	for n := 1<<pooledMinBits + 1; n < len(data); n += testsize.Pick(31, 1) {
		pool, size := payloadPool(&pb.Entry{Data: data[:n]})
		if known, ok := sizes[pool]; pool == nil || ok && known != size || size < n || size > n+n/8 {
			t.Fatalf("%d bytes get a buffer of %d, in a pool of %d", n, size, known)
		}
		sizes[pool] = size
	}
	command := raftlog.EncodeCommand(seglog.KindKeys, data[:4096]) // state machines keep these
	for _, unpooled := range [][]byte{nil, data[:1<<pooledMinBits], data, command} {
		e := &pb.Entry{Data: unpooled}
		if pool, _ := payloadPool(e); pool != nil || !bytes.Equal(copyPayload(e), unpooled) {
			t.Errorf("entry of %d bytes is pooled or copied wrongly", len(unpooled))
		}
	}
}
