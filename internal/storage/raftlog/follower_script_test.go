package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// branch is a Raft log at one moment. states[i] is the state after entry first+i, and the first one
// is a snapshot.
type branch struct {
	first  raftid.Index
	states []modelState
}

func (b branch) last() raftid.Index               { return b.first + raftid.Index(len(b.states)) - 1 }
func (b branch) at(index raftid.Index) modelState { return b.states[index-b.first] }
func (b branch) before(from raftid.Index) branch  { return branch{b.first, b.states[:from-b.first]} }

// with returns a copy of the branch with one more entry.
func (b branch) with(e *pb.Entry) branch {
	states := slices.Clip(b.states)
	return branch{b.first, append(states, b.at(b.last()).after(e))}
}

// possible is a log that a crash may leave: a prefix of a branch that reaches at least low.
type possible struct {
	branch
	low raftid.Index
}

// followerScript randomly drives one of three replicas as it follows changing leaders, and tracks
// what it may and must hold.
type followerScript struct {
	rng, crashRNG *rand.Rand
	fs            vfs.FS
	cfg           Config
	log           *Log
	flush         *Flushers
	w             *Writer
	wal           bool // each open enables a WAL

	now         branch     // including everything submitted
	possible    []possible // what a crash may leave now
	term        uint64
	applied     raftid.Index
	overwritten branch // the branch before the last truncation
	dropped     raftid.Index
	rolled      []raftid.Index // reported by Flushed; they need a snapshot
	responses   []*pb.Message
	expected    []uint64 // indexes of the expected responses, in order
	// lastIsResponseOnly reports that the newest queued message does not change the log.
	lastIsResponseOnly bool
	installs           int
	cuts               int
	repeats            int // truncations that restored an earlier suffix
	full               int
	onFull             func()
	failed             error
	writing            bool // a flush is running
}

func newFollowerScript(t testing.TB, seed uint64, mem *memfs.FS, fsys vfs.FS) *followerScript {
	t.Helper()
	c := &followerScript{
		rng: rand.New(rand.NewPCG(seed, 15)), crashRNG: rand.New(rand.NewPCG(seed, 16)), fs: fsys,
		now: branch{1, []modelState{{body: []byte("first"), term: 1}}}, term: 1, applied: 1, onFull: func() {},
	}
	must(t, mem.MkdirAll("groups"))
	must(t, mem.SyncDir("/"))
	c.cfg = logConfig(mem, createState(t, mem), 1)
	c.cfg.SegmentBytes = 2000
	must(t, CreateGroup(c.cfg, c.snap(c.now, 1)))
	must(t, c.cfg.State.Close())
	c.possible = []possible{{c.now, 1}}
	return c
}

func (c *followerScript) snap(b branch, index raftid.Index) snapshot.Snapshot {
	s := b.at(index)
	return snapshot.Snapshot{
		Cluster: c.cfg.Identity.Cluster, Group: 1, Index: index, Term: batch.Term(s.term),
		Members:  snapshot.Members{Voters: []uint64{uint64(logReplica), uint64(logReplica) + 1<<32, uint64(logReplica) + 2<<32}},
		LogStart: s.logStart, NextOffset: s.nextOffset, Body: s.body,
	}
}

func (c *followerScript) open(boot [16]byte) error {
	cfg, log, err := openRecovered(c.cfg, c.fs, boot)
	if err != nil {
		return err
	}
	state := cfg.State
	c.cfg, c.log, c.rolled = cfg, log, log.MissingSnapshots()
	c.flush = NewFlushers(0, state, Events{
		Fatal: func(err error) { c.failed = err },
		Full: func(error) {
			c.full++
			c.onFull()
			c.flush.Retry()
		},
	})
	if c.wal {
		c.flush.EnableWAL(tinyWAL(c.rng))
	}
	c.w = c.flush.NewWriter(log, c)
	log.Applied(c.applied)
	return nil
}

func (c *followerScript) close() error {
	c.w.Close()
	c.flush.Close()
	return errors.Join(c.failed, c.log.Close(), c.cfg.State.Close())
}

func (c *followerScript) Flushed(responses []*pb.Message, rolled []raftid.Index) {
	c.rolled = append(c.rolled, rolled...)
	c.responses = append(c.responses, responses...)
}

func (c *followerScript) Failed(err error) { c.failed = err }

// step makes one random call.
func (c *followerScript) step(boot [16]byte) error {
	switch c.rng.IntN(10) {
	default:
		return c.write()
	case 5, 6:
		return c.apply()
	case 7:
		return c.drop()
	case 8:
		c.flush.WriteRecoveryPoints()
		c.flush.checkpointWAL() // the next write runs it
		return c.failed
	case 9:
		if err := c.close(); err != nil {
			return err
		}
		for {
			if err := c.open(boot); !errors.Is(err, vfs.ErrDiskFull) {
				return err
			}
			c.onFull()
		}
	}
}

// write submits a few messages and flushes them.
func (c *followerScript) write() error {
	low, applied := c.now.last(), c.applied
	var restored []snapshot.Snapshot
	c.responses, c.expected, c.lastIsResponseOnly = nil, nil, false
	for range c.rng.IntN(3) + 1 {
		if c.rng.IntN(5) == 0 {
			c.w.Roll()
		}
		var snapshot *pb.Snapshot
		from := c.now.last() + 1
		switch kind := c.rng.IntN(12); {
		case kind == 0:
			snap := c.snapshot(max(applied, c.applied))
			snapshot, restored = snap.ToRaft(), append(restored, snap)
			applied, low, from = snap.Index, snap.Index, snap.Index+1
			c.possible = append(c.possible, possible{c.now, low})
		case kind < 5 && c.now.last() > applied:
			from = applied + 1 + raftid.Index(c.rng.IntN(int(c.now.last()-applied)))
		}
		entries := c.entries(from)
		if low = min(low, from-1); len(entries) > 0 {
			c.possible = append(c.possible, possible{c.now, low})
		}
		c.log.Staged(entries)
		c.submit(snapshot, entries)
	}
	c.writing = true
	for c.flush.Step() {
	}
	c.writing = false
	if c.failed != nil {
		return c.failed
	}
	for _, b := range restored {
		c.log.Restored(b)
		c.applied = b.Index
		first, err := c.log.FirstIndex()
		if got := c.log.LoadedSnapshot(); err != nil || raftid.Index(first) <= b.Index || got.Index != b.Index || c.log.Segments().FirstIndex() <= b.Index {
			return fmt.Errorf("restored at %d: FirstIndex = %d, %w", b.Index, first, err)
		}
	}
	c.possible = []possible{{c.now, c.now.last()}}
	return c.checkResponses()
}

// submit submits a message with two responses, one of them for another replica.
func (c *followerScript) submit(snapshot *pb.Snapshot, entries []*pb.Entry) {
	index := uint64(c.now.last())
	m := storageAppend(c.term, uint64(logReplica), index, entries...)
	m.Snapshot = snapshot
	m.Responses = append([]*pb.Message{{
		Type: pb.MsgAppResp.Enum(), To: new(uint64(logReplica) + 1<<32), From: new(uint64(logReplica)), Index: new(index),
	}}, m.GetResponses()...)
	if joined := !changesLog(m) && c.lastIsResponseOnly; joined {
		// it replaces the previous message
		c.expected = c.expected[:len(c.expected)-2]
	}
	c.lastIsResponseOnly = !changesLog(m)
	c.expected = append(c.expected, index, index)
	c.w.Submit(m)
}

func (c *followerScript) checkResponses() error {
	var got []uint64
	for _, m := range c.responses {
		got = append(got, m.GetIndex())
	}
	if !slices.Equal(got, c.expected) {
		return fmt.Errorf("responses = %v, want %v", got, c.expected)
	}
	return nil
}

// snapshot returns a snapshot beyond the applied index, from a log that this replica does not know,
// and makes it the expected log.
func (c *followerScript) snapshot(applied raftid.Index) snapshot.Snapshot {
	c.installs++
	leader := c.now.before(applied + 1)
	for range c.rng.IntN(8) + 1 {
		c.term += uint64(c.rng.IntN(2))
		leader = leader.with(c.entry(leader))
	}
	s := leader.at(leader.last())
	s.logStart, s.entry = s.nextOffset, nil
	c.now = branch{leader.last(), []modelState{s}}
	c.overwritten = branch{}
	return c.snap(c.now, c.now.first)
}

// entries returns the entries of one message that starts at from, and makes them the end of the
// expected log.
func (c *followerScript) entries(from raftid.Index) []*pb.Entry {
	kept := c.now.before(from)
	var entries []*pb.Entry
	if from <= c.now.last() {
		c.cuts++
		old := c.overwritten
		c.overwritten = c.now
		// Sometimes a new leader has an earlier leader's entries, followed by one of its own term
		// (t1, t2, t1).
		if again := len(old.states) > 0 && old.first == c.now.first && old.last() >= from &&
			bytes.Equal(old.at(from-1).body, c.now.at(from-1).body) && c.rng.IntN(2) == 0; again {
			c.repeats++
			for i := from; i <= old.last(); i++ {
				entries = append(entries, old.at(i).entry)
				kept = kept.with(old.at(i).entry)
			}
		}
		c.term++
	}
	n := c.rng.IntN(5)
	if from <= c.now.last() {
		n = max(n, 1)
	}
	for range n {
		e := c.entry(kept)
		entries, kept = append(entries, e), kept.with(e)
	}
	c.now = kept
	return entries
}

// entry returns a random entry that may follow b.
func (c *followerScript) entry(b branch) *pb.Entry {
	s, index := b.at(b.last()), uint64(b.last())+1
	switch kind := c.rng.IntN(8); {
	case s.term < c.term:
		return entry(index, c.term, nil)
	case kind == 0:
		return entry(index, s.term, EncodeCommand(seglog.KindClock, make([]byte, 8)))
	case kind == 1:
		return entry(index, s.term, logStartAt(s.logStart+batch.Offset(c.rng.Int64N(int64(s.nextOffset-s.logStart)+1))))
	}
	return entry(index, s.term, storedBatch(s.nextOffset, batch.Term(s.term), strings.Repeat("x", c.rng.IntN(500))))
}

// apply applies more entries and writes the snapshots of the segments that it passes.
func (c *followerScript) apply() error {
	to := c.applied + raftid.Index(c.rng.IntN(int(c.now.last()-c.applied)+1))
	c.applied = to
	c.log.Applied(to)
	for _, first := range slices.Clone(c.rolled) {
		if first-1 > to || first <= c.now.first {
			continue
		}
		for {
			err := c.log.AddSnapshot(c.snap(c.now, first-1))
			if err == nil {
				break
			}
			if !errors.Is(err, vfs.ErrDiskFull) {
				return err
			}
			c.onFull()
		}
	}
	c.rolled = slices.DeleteFunc(c.rolled, func(first raftid.Index) bool { return first-1 <= to })
	return nil
}

// drop drops the segments below the log start offset.
func (c *followerScript) drop() error {
	for _, s := range slices.Backward(c.log.Segments().Segments()) {
		if c.log.HasSnapshot(s.First) && s.First-1 <= c.applied && s.FirstOffset <= c.now.at(c.applied).logStart {
			c.dropped = s.First
			return c.log.DropBefore(s.First)
		}
	}
	return nil
}

// checkDisk opens a crashed disk and checks that the log is a possible one and is usable.
func (c *followerScript) checkDisk(t testing.TB, disk *memfs.FS, boot [16]byte) {
	t.Helper()
	cfg, l := openCrashed(t, c.cfg, disk, boot)
	state := cfg.State
	if _, pending := state.Pending(1); pending {
		t.Fatal("an intent is still pending")
	}
	is := c.whichLog(t, l)
	for _, first := range l.MissingSnapshots() {
		must(t, l.AddSnapshot(c.snap(is, first-1)))
	}
	hard, _, err := l.InitialState()
	must(t, err)
	f := NewFlushers(0, state, Events{Fatal: func(err error) { t.Fatal(err) }, Full: func(err error) { t.Fatal(err) }})
	w := f.NewWriter(l, sink{func([]*pb.Message) {}, nil})
	term, last := hard.GetTerm()+1, uint64(l.Segments().LastIndex())+1
	next := []*pb.Entry{entry(last, term, nil)}
	l.Staged(next)
	w.Submit(storageAppend(term, uint64(logReplica), last, next...))
	f.Close()
	must(t, l.Close())
	l, _, err = OpenGroup(cfg)
	must(t, err)
	if got := uint64(l.Segments().LastIndex()); got != last {
		t.Fatalf("LastIndex after reopening = %d, want %d", got, last)
	}
	must(t, l.Close())
	must(t, state.Close())
}

// whichLog returns the possible branch that l matches.
func (c *followerScript) whichLog(t testing.TB, l *Log) branch {
	t.Helper()
	var why []string
	for _, p := range slices.Backward(c.possible) {
		wrong := c.differs(l, p)
		if wrong == "" {
			return p.branch
		}
		why = append(why, wrong)
	}
	t.Fatalf("log with entries %d to %d matches none of %d possible logs: %v", l.Segments().FirstIndex(), l.Segments().LastIndex(), len(why), why)
	return branch{}
}

// differs describes how l differs from p, or returns "".
func (c *followerScript) differs(l *Log, p possible) string {
	first, last := l.Segments().FirstIndex(), l.Segments().LastIndex()
	snap := l.LoadedSnapshot()
	switch {
	case last < p.low || last > p.last() || first <= p.first:
		return fmt.Sprintf("want entries after %d up to %d, at least %d", p.first, p.last(), p.low)
	case snap.Index > last || snap.Index < p.first || !bytes.Equal(snap.Body, p.at(snap.Index).body):
		return fmt.Sprintf("different snapshot at %d", snap.Index)
	}
	s := p.at(first - 1)
	for i := first; i <= last; i++ {
		want := p.at(i)
		entries, err := l.entriesUpToSize(uint64(i), uint64(i)+1, 1)
		if err != nil {
			return err.Error()
		}
		term, err := l.segments.Term(i)
		if e := entries[0]; err != nil || uint64(term) != want.term || e.GetTerm() != want.term || !bytes.Equal(e.GetData(), want.entry.GetData()) {
			return fmt.Sprintf("entry %d has term %d, want %d, or other data: %v", i, term, want.term, err)
		}
		s = s.after(entries[0])
	}
	run, err := l.entriesUpToSize(uint64(first), uint64(last)+1, 1<<62)
	if err != nil || len(run) != int(last+1-first) || s.nextOffset != l.Segments().NextOffset() || !bytes.Equal(s.body, p.at(last).body) {
		return fmt.Sprintf("%d entries in runs, next offset %d, %v", len(run), l.Segments().NextOffset(), err)
	}
	if want := int(last - snap.Index); len(l.ring) != want || want > 0 && l.ring[want-1].GetTerm() != p.at(last).term {
		return fmt.Sprintf("%d entries in the ring", len(l.ring))
	}
	return ""
}
