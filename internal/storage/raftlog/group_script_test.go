package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// modelState is the expected state of a group after an entry.
type modelState struct {
	entry      *pb.Entry // nil for the initial state
	body       []byte    // snapshot body: a checksum of everything applied
	nextOffset batch.Offset
	logStart   batch.Offset
	term       uint64
}

// groupScript drives one group at random and tracks what it must hold.
type groupScript struct {
	rng      *rand.Rand // for the script
	crashRNG *rand.Rand // for the crashes
	fs       vfs.FS
	cfg      Config
	log      *Log
	flush    *Flushers
	w        *Writer
	wal      bool // each open enables a WAL

	states      []modelState // [i] is the state after entry 1+i, acknowledged or not
	term        uint64       // the newest term
	acked       raftid.Index // the last acknowledged entry
	first       raftid.Index // upper bound on FirstIndex: DropBefore was called with it
	dropped     raftid.Index // lower bound on FirstIndex: DropBefore has returned
	applied     raftid.Index // applied index when the last drop was decided
	snapshotted []raftid.Index
	rolled      []raftid.Index // reported by Flushed since the log was opened
	full        int            // number of calls that hit a full disk
	onFull      func()
	failed      error // the fatal error
	steady      bool  // write does not roll
}

func newGroupScript(t testing.TB, seed uint64, mem *memfs.FS, fs vfs.FS) *groupScript {
	t.Helper()
	c := &groupScript{
		rng: rand.New(rand.NewPCG(seed, 5)), crashRNG: rand.New(rand.NewPCG(seed, 6)), fs: fs,
		states: []modelState{{body: []byte("first"), term: 1}}, term: 1, acked: 1, first: 2, dropped: 2,
		onFull: func() {},
	}
	must(t, mem.MkdirAll("groups"))
	must(t, mem.SyncDir("/"))
	c.cfg = logConfig(mem, createState(t, mem), 1)
	c.cfg.SegmentBytes = 2500
	must(t, CreateGroup(c.cfg, c.snap(1)))
	must(t, c.cfg.State.Close())
	return c
}

// snap returns the snapshot at index.
func (c *groupScript) snap(index raftid.Index) snapshot.Snapshot {
	s := c.states[index-1]
	return snapshot.Snapshot{
		Cluster: c.cfg.Identity.Cluster, Group: 1, Index: index, Term: batch.Term(s.term),
		Members: snapshot.Members{Voters: []uint64{uint64(logReplica)}}, LogStart: s.logStart, NextOffset: s.nextOffset, Body: s.body,
	}
}

func (c *groupScript) last() raftid.Index { return raftid.Index(len(c.states)) }

// after returns the state after e.
func (s modelState) after(e *pb.Entry) modelState {
	applied := stub(e)
	b := binary.BigEndian.AppendUint64(s.body, e.GetIndex())
	b = binary.BigEndian.AppendUint64(b, e.GetTerm())
	next := modelState{entry: e, nextOffset: s.nextOffset, logStart: s.logStart, term: e.GetTerm()}
	next.body = binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(append(b, applied.GetData()...)))
	switch logged := toLog(e); logged.Kind {
	case seglog.KindBatch:
		h, _ := batch.ParseHeader(e.GetData())
		next.nextOffset = h.NextOffset()
	case seglog.KindLogStart:
		next.logStart = max(s.logStart, logStartOf(logged))
	}
	return next
}

// open opens the state file and the group.
func (c *groupScript) open(boot [16]byte) error {
	cfg, log, err := openRecovered(c.cfg, c.fs, boot)
	if err != nil {
		return err
	}
	state := cfg.State
	c.cfg, c.log, c.rolled = cfg, log, nil
	c.flush = &Flushers{state: state, recorder: recorder{state: state, pending: map[raftid.Group]seglog.RecoveryPoint{}}}
	if c.wal {
		c.flush = NewFlushers(0, state, Events{Fatal: c.Failed, Full: func(error) {
			c.full++
			c.onFull()
			c.flush.Retry()
		}})
		c.flush.EnableWAL(tinyWAL(c.rng))
	}
	c.w = c.flush.NewWriter(log, c)
	return nil
}

func (c *groupScript) Flushed(responses []*pb.Message, rolled []raftid.Index) {
	c.rolled = append(c.rolled, rolled...)
	for _, m := range responses {
		c.acked = max(c.acked, raftid.Index(m.GetIndex()))
	}
}

func (c *groupScript) Failed(err error) { c.failed = err }

func (c *groupScript) close() error {
	if c.wal {
		c.w.Close()
		c.flush.Close()
	}
	return errors.Join(c.failed, c.flush.recorder.write(), c.log.Close(), c.cfg.State.Close())
}

// flushAll flushes messages, of which nil means a roll.
func (c *groupScript) flushAll(messages ...*pb.Message) error {
	if !c.wal {
		c.w.flushing = messages
		return c.repeat(c.w.resumeFlush)
	}
	for _, m := range messages {
		c.w.queue(m)
	}
	for c.flush.Step() {
	}
	return c.failed
}

// repeat retries call while it fails with vfs.ErrDiskFull.
func (c *groupScript) repeat(call func() error) error {
	for {
		err := call()
		if !errors.Is(err, vfs.ErrDiskFull) {
			return err
		}
		c.full++
		c.onFull()
	}
}

// step makes one random call.
func (c *groupScript) step(boot [16]byte) error {
	switch c.rng.IntN(12) {
	default:
		return c.write()
	case 6:
		return c.flushAll(nil)
	case 7, 8:
		return c.addSnapshot()
	case 9:
		return c.drop()
	case 10:
		c.flush.checkpointWAL() // the next flush runs it
		return c.flush.recorder.write()
	case 11:
		if err := c.close(); err != nil {
			return err
		}
		if err := c.repeat(func() error { return c.open(boot) }); err != nil {
			return err
		}
		if c.rng.IntN(2) == 0 {
			return c.truncate(boot)
		}
		return nil
	}
}

// write flushes a few messages, sometimes with a roll.
func (c *groupScript) write() error {
	var messages []*pb.Message
	for range c.rng.IntN(3) + 1 {
		var entries []*pb.Entry
		for range c.rng.IntN(4) {
			e := c.entry()
			c.states = append(c.states, c.states[len(c.states)-1].after(e))
			entries = append(entries, e)
		}
		c.log.Staged(entries)
		messages = append(messages, storageAppend(c.term, uint64(logReplica), uint64(c.last()), entries...))
		if !c.steady && c.rng.IntN(5) == 0 {
			messages = append(messages, nil)
		}
	}
	return c.flushAll(messages...)
}

// put writes one entry. Without data it starts a term.
func (c *groupScript) put(t testing.TB, data []byte) {
	t.Helper()
	if len(data) == 0 {
		c.term++
	}
	e := entry(uint64(c.last())+1, c.term, data)
	c.states = append(c.states, c.states[len(c.states)-1].after(e))
	c.log.Staged([]*pb.Entry{e})
	must(t, c.w.flushNow([]*pb.Message{storageAppend(c.term, uint64(logReplica), uint64(c.last()), e)}))
}

// roll starts a segment and writes its snapshot.
func (c *groupScript) roll(t testing.TB) {
	t.Helper()
	must(t, c.w.flushNow([]*pb.Message{nil}))
	must(t, c.log.AddSnapshot(c.snap(c.last())))
	c.snapshotted = append(c.snapshotted, c.last()+1)
}

// logStartAt returns the command that moves the log start offset.
func logStartAt(offset batch.Offset) []byte {
	return EncodeCommand(seglog.KindLogStart, binary.BigEndian.AppendUint64(nil, uint64(offset)))
}

// entry returns a random next entry.
func (c *groupScript) entry() *pb.Entry {
	s, index := c.states[len(c.states)-1], uint64(c.last())+1
	switch c.rng.IntN(8) {
	case 0:
		c.term++
		return entry(index, c.term, nil)
	case 1:
		return entry(index, s.term, EncodeCommand(seglog.KindClock, make([]byte, 8)))
	case 2:
		start := s.logStart + batch.Offset(c.rng.Int64N(int64(s.nextOffset-s.logStart)+1))
		return entry(index, s.term, logStartAt(start))
	}
	return entry(index, s.term, storedBatch(s.nextOffset, batch.Term(s.term), strings.Repeat("x", c.rng.IntN(400))))
}

// addSnapshot writes the snapshot of a random segment that has none.
func (c *groupScript) addSnapshot() error {
	for _, s := range c.log.Segments().Segments() {
		if !c.log.HasSnapshot(s.First) && s.First > c.dropped && c.rng.IntN(2) == 0 {
			err := c.repeat(func() error { return c.log.AddSnapshot(c.snap(s.First - 1)) })
			if err == nil {
				c.snapshotted = append(c.snapshotted, s.First)
			}
			return err
		}
	}
	return nil
}

// drop drops the segments below the log start offset.
func (c *groupScript) drop() error {
	for _, s := range slices.Backward(c.log.Segments().Segments()) {
		if c.log.HasSnapshot(s.First) && s.FirstOffset <= c.states[c.acked-1].logStart && s.First > c.first {
			c.first, c.applied = s.First, c.acked
			if err := c.log.DropBefore(s.First); err != nil {
				return err
			}
			c.dropped = s.First
			return nil
		}
	}
	return nil
}

// truncate removes unapplied entries.
func (c *groupScript) truncate(boot [16]byte) error {
	newest := max(c.applied, c.log.snapshots.indexes[len(c.log.snapshots.indexes)-1])
	if newest >= c.last() {
		return nil
	}
	from := newest + 1 + raftid.Index(c.rng.IntN(int(c.last()-newest)))
	c.acked = min(c.acked, from-1)
	if err := c.repeat(func() error { return c.log.truncateNow(from) }); err != nil {
		return err
	}
	c.states = c.states[:from-1]
	if _, pending := c.cfg.State.Pending(1); pending {
		return errors.New("intent is still pending after Truncate")
	}
	return errors.Join(c.close(), c.repeat(func() error { return c.open(boot) }))
}

// checkDisk opens a crashed disk and checks that it holds all acknowledged entries and only written
// ones, that the state can be rebuilt, and that the group is usable.
func (c *groupScript) checkDisk(t testing.TB, disk *memfs.FS, boot [16]byte) {
	t.Helper()
	cfg, l := openCrashed(t, c.cfg, disk, boot)
	state := cfg.State
	last := c.checkLog(t, l)
	first, _ := l.FirstIndex()
	// During a drop, the first remaining segment may have no snapshot.
	if oldest := l.Segments().FirstIndex(); first > uint64(c.first) || oldest < c.dropped || raftid.Index(first) < oldest {
		t.Fatalf("first index %d, segments from %d, dropped %d to %d", first, l.Segments().FirstIndex(), c.dropped, c.first)
	}
	for _, s := range l.Segments().Segments() {
		if slices.Contains(c.snapshotted, s.First) && !l.HasSnapshot(s.First) {
			t.Fatalf("snapshot of segment %d is missing", s.First)
		}
	}
	for _, first := range l.MissingSnapshots() {
		must(t, l.AddSnapshot(c.snap(first-1)))
	}
	f := &Flushers{state: state, recorder: recorder{state: state, pending: map[raftid.Group]seglog.RecoveryPoint{}}}
	hard, _, err := l.InitialState()
	must(t, err)
	term := hard.GetTerm() + 1
	w := f.NewWriter(l, sink{func([]*pb.Message) {}, nil})
	next := storageAppend(term, uint64(logReplica), uint64(last)+1, entry(uint64(last)+1, term, nil))
	must(t, w.flushNow([]*pb.Message{next}))
	must(t, l.Close())
	l, _, err = OpenGroup(cfg)
	must(t, err)
	// the segment of next
	want := slices.DeleteFunc(l.MissingSnapshots(), func(first raftid.Index) bool { return first == last+1 })
	if len(want) > 0 || l.Segments().LastIndex() != last+1 {
		t.Fatalf("after reopening: missing snapshots %v, last index %d", want, l.Segments().LastIndex())
	}
	must(t, l.Close())
	must(t, state.Close())
}

// checkLog compares an open log with the model and returns its last index.
func (c *groupScript) checkLog(t testing.TB, l *Log) raftid.Index {
	t.Helper()
	last := l.Segments().LastIndex()
	if last < c.acked || last > c.last() {
		t.Fatalf("LastIndex = %d, want between acknowledged %d and written %d", last, c.acked, c.last())
	}
	snap := l.LoadedSnapshot()
	if want := c.snap(snap.Index); !bytes.Equal(snap.Body, want.Body) || snap.NextOffset != want.NextOffset || snap.LogStart != want.LogStart {
		t.Fatalf("snapshot = %+v, want %+v", snap, want)
	}
	s := modelState{body: snap.Body, nextOffset: snap.NextOffset, logStart: snap.LogStart}
	l.BeginReady()
	entries, err := l.Entries(uint64(snap.Index)+1, uint64(last)+1, 1<<40)
	l.EndReady()
	must(t, err)
	for _, e := range entries {
		s = s.after(e)
	}
	if want := c.states[last-1]; !bytes.Equal(s.body, want.body) || s.nextOffset != want.nextOffset || s.logStart != want.logStart {
		t.Fatalf("state rebuilt from snapshot %d up to entry %d differs from the model", snap.Index, last)
	}
	first, _ := l.FirstIndex()
	entries, err = l.Entries(first, uint64(last)+1, 1<<40)
	must(t, err)
	for i, e := range entries {
		want := c.states[int(first)+i-1].entry
		if term, err := l.Term(e.GetIndex()); err != nil || term != want.GetTerm() {
			t.Fatalf("Term(%d) = %d, %v, want the model's term", e.GetIndex(), term, err)
		}
		if e.GetIndex() != want.GetIndex() || e.GetTerm() != want.GetTerm() || !bytes.Equal(e.GetData(), want.GetData()) {
			t.Fatalf("entry %d differs from the model", want.GetIndex())
		}
	}
	if len(entries) != int(last)+1-int(first) {
		t.Fatalf("%d entries from %d to %d", len(entries), first, last)
	}
	return last
}

func (c *groupScript) String() string {
	return fmt.Sprintf("%d entries, acked %d, first %d to %d, snapshots %v", c.last(), c.acked, c.dropped, c.first, c.snapshotted)
}

// truncateNow durably removes the entries from index from on, which must be neither applied nor
// covered by a snapshot. A crash or error leaves an intent for the next OpenGroup, and the log must
// not be used until then, except that the call may be retried after vfs.ErrDiskFull. The log must have
// no Writer.
func (l *Log) truncateNow(from raftid.Index) error {
	invariant.Check(from > l.applied, "truncation of group %d at applied index %d", l.group, from)
	if l.truncateFrom == 0 && from > l.segments.LastIndex() {
		return nil
	}
	l.truncateFrom = from
	err := l.truncateWithIntent(from)
	if err == nil {
		err = l.finishTruncate()
	}
	if err != nil {
		return fmt.Errorf("truncate group %d at entry %d: %w", l.group, from, vfs.WrapDiskFull(err))
	}
	return nil
}

// openRecovered opens the state file and the group on a disk, and finishes the recovery.
func openRecovered(cfg Config, disk vfs.FS, boot [16]byte) (Config, *Log, error) {
	state, report, err := openReplayed(disk, boot)
	if err != nil {
		return cfg, nil, err
	}
	cfg.FS, cfg.State, cfg.SameBoot = disk, state, report.SameBoot
	log, _, err := OpenGroup(cfg)
	if err != nil {
		return cfg, nil, errors.Join(err, state.Close())
	}
	if err := state.FinishRecovery(); err != nil {
		return cfg, nil, errors.Join(err, log.Close(), state.Close())
	}
	return cfg, log, nil
}

// openCrashed opens the group on a crashed disk, where no snapshot may be corrupt.
func openCrashed(t testing.TB, cfg Config, disk *memfs.FS, boot [16]byte) (Config, *Log) {
	t.Helper()
	state, report, err := openReplayed(disk, boot)
	must(t, err)
	cfg.FS, cfg.State, cfg.SameBoot = disk, state, report.SameBoot
	l, found, err := OpenGroup(cfg)
	must(t, err)
	if len(found.CorruptSnapshots) > 0 {
		t.Fatalf("corrupt snapshots = %v, want none", found.CorruptSnapshots)
	}
	return cfg, l
}
