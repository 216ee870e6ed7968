package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

const walDir = stateDir + "/" + wal.DirName

func groupDir(g raftid.Group) string { return logConfig(nil, nil, g).Dir }

// inWAL reports whether op is on a file with frames.
func inWAL(op errfs.Op) bool { return strings.HasPrefix(op.Path, walDir+"/0") }

// openReplayed opens the state file and replays the WAL.
func openReplayed(fsys vfs.FS, boot [16]byte) (*statefile.File, statefile.Report, error) {
	state, report, err := statefile.Open(fsys, stateDir, boot)
	if err != nil {
		return nil, report, err
	}
	if _, err := ReplayWAL(state, groupDir, testSchema); err != nil {
		return nil, report, errors.Join(err, state.Close())
	}
	return state, report, nil
}

// tinyWAL returns a WAL of two to eight files of two frames each, with random thresholds.
func tinyWAL(rng *rand.Rand) WALConfig {
	return WALConfig{
		Bytes: (4 + 2*rng.Int64N(7)) * wal.BlockBytes, LargeFlushBytes: 400 + rng.Int64N(2000), BufferAfter: max(rng.IntN(10)-6, 1),
	}
}

// logVersion is a group's log after one message.
type logVersion struct {
	entries []*pb.Entry // from index 2
	kept    int         // entries shared with the previous version
	serial  uint64      // the index of the message's response
	// term and commit must be in the state file once the message has its response.
	term   uint64
	commit raftid.Index
}

// groupModel is what a crash may leave of a Raft group.
type groupModel struct {
	replica  raftid.Replica
	changing bool         // the replica is being deleted or created, and may be missing
	versions []logVersion // the last acknowledged one, then those in flight; never changed in place
}

func (m groupModel) newest() logVersion { return m.versions[len(m.versions)-1] }

// allows reports whether a log is a prefix of a version, and has all acknowledged entries that no
// message up to that version has overwritten.
func (m groupModel) allows(log []*pb.Entry) bool {
	low := len(m.versions[0].entries)
	for i, v := range m.versions {
		if i > 0 {
			low = min(low, v.kept)
		}
		if len(log) >= low && len(log) <= len(v.entries) && slices.EqualFunc(log, v.entries[:len(log)], func(a, b *pb.Entry) bool {
			return a.GetTerm() == b.GetTerm() && bytes.Equal(a.GetData(), b.GetData())
		}) {
			return true
		}
	}
	return false
}

// walGroup is one Raft group of a walNode, and its Sink.
type walGroup struct {
	groupModel
	node *walNode
	id   raftid.Group
	term uint64
	log  *Log
	w    *Writer
}

func (g *walGroup) Flushed(responses []*pb.Message, _ []raftid.Index) {
	for _, m := range responses {
		i := slices.IndexFunc(g.versions, func(v logVersion) bool { return v.serial == m.GetIndex() })
		if i < 1 {
			g.node.t.Errorf("group %d: response %d is out of order", g.id, m.GetIndex())
			return
		}
		g.versions = g.versions[i:]
	}
}

func (g *walGroup) Failed(err error) { g.node.report(&g.node.failed, err) }

// acked reports whether all messages have their responses.
func (g *walGroup) acked() bool { return len(g.versions) == 1 }

// buffers reports whether the group has entries that are not in its segment file.
func (g *walGroup) buffers() bool { return g.log != nil && g.log.Segments().Buffered() > 0 }

// submit submits a message that keeps a number of entries and appends batches of the given sizes.
func (g *walGroup) submit(kept int, sizes ...int) {
	last := g.newest()
	entries := slices.Clip(last.entries[:kept])
	if kept < len(last.entries) {
		g.term++
	}
	if len(sizes) > 0 && (kept == 0 || entries[kept-1].GetTerm() < g.term) {
		entries = append(entries, entry(uint64(kept)+2, g.term, nil))
	}
	for _, size := range sizes {
		payload := fmt.Sprintf("%d %x %d %s", g.id, g.replica, last.serial, strings.Repeat("x", size))
		entries = append(entries, entry(uint64(len(entries))+2, g.term, storedBatch(nextOffset(entries), batch.Term(g.term), payload)))
	}
	g.log.Staged(entries[kept:])
	g.w.Submit(g.expect(logVersion{entries: entries, kept: kept}))
}

// expect adds v to the model as its newest version, and returns the message that leads to it.
func (g *walGroup) expect(v logVersion) *pb.Message {
	last := g.newest()
	v.serial = last.serial + 1
	v.term = g.term
	v.commit = max(v.commit, last.commit)
	g.versions = append(slices.Clip(g.versions), v)

	m := storageAppend(g.term, 0, v.serial, v.entries[v.kept:]...)
	m.Commit = new(uint64(max(v.commit, 1)))
	return m
}

// nextOffset returns the offset after entries, whose batches have one record each.
func nextOffset(entries []*pb.Entry) (offset batch.Offset) {
	for _, e := range entries {
		offset += batch.Offset(min(len(e.GetData()), 1))
	}
	return offset
}

// add submits a message that appends batches of the given sizes.
func (g *walGroup) add(sizes ...int) { g.submit(len(g.newest().entries), sizes...) }

func (g *walGroup) config(fsys vfs.FS, state *statefile.File, sameBoot bool) Config {
	cfg := logConfig(fsys, state, g.id)
	cfg.Identity.Replica, cfg.SameBoot, cfg.SegmentBytes = g.replica, sameBoot, g.node.segmentBytes
	return cfg
}

// load opens the group's log and compares it with the model.
func (g *walGroup) load(cfg Config) (*Log, []*pb.Entry, error) {
	log, _, err := OpenGroup(cfg)
	if err != nil {
		return nil, nil, err
	}

	// A snapshot stands for the entries up to its index, which no message overwrites.
	first := uint64(log.RetainedFrom())
	stored, err := log.entriesUpToSize(first, uint64(log.Segments().LastIndex())+1, 1<<62)
	if err != nil {
		return nil, nil, err
	}
	entries := slices.Concat(g.newest().entries[:first-2], stored)

	acked := g.versions[0]
	if recorded, _ := cfg.State.Group(g.id); recorded.Term < acked.term || recorded.Commit < acked.commit {
		g.node.t.Errorf("group %d: term %d and commit index %d are recorded, but %d and %d are acknowledged",
			g.id, recorded.Term, recorded.Commit, acked.term, acked.commit)
	}
	if !g.allows(entries) {
		g.node.t.Errorf("group %d: its %d entries match none of %d versions; %d entries are acknowledged",
			g.id, len(entries), len(g.versions), len(g.versions[0].entries))
	}
	return log, entries, nil
}

// open opens the group, after completing its replacement if one has begun.
func (g *walGroup) open() error {
	n := g.node
	if g.changing {
		if err := n.retry(func() error { return DeleteGroups(n.t.Context(), []Config{g.config(n.fs, n.state, true)})[0] }); err != nil {
			return err
		}
		g.replica, g.versions = g.replica+1, []logVersion{{}}
		cfg := g.config(n.fs, n.state, true)
		err := CreateGroup(cfg, snapshot.Snapshot{
			Cluster: cfg.Identity.Cluster, Group: g.id, Index: 1, Term: 1, Members: snapshot.Members{Voters: []uint64{uint64(g.replica)}},
		})
		if err != nil {
			return err
		}
		g.changing = false
	}
	return n.retry(func() error {
		log, entries, err := g.load(g.config(n.fs, n.state, n.sameBoot))
		if err != nil {
			return err
		}
		g.log, g.term, g.versions = log, log.hard.GetTerm()+1, []logVersion{{entries: entries, serial: g.newest().serial}}
		g.w = n.flushers.NewWriter(log, g)
		g.w.SetDoubt(statefile.Doubt{}) // as a replica does that has caught up
		return nil
	})
}

func (g *walGroup) close() error {
	g.w.Close()
	return g.log.Close()
}

// walNode runs several Raft groups on one WAL, and knows what each must hold.
type walNode struct {
	t            testing.TB
	mem          *memfs.FS
	inject       func(errfs.Op) error
	boot         [16]byte
	segmentBytes int64
	direct       bool // the groups write past the page cache
	groups       []*walGroup

	fs        vfs.FS
	state     *statefile.File
	sameBoot  bool
	flushers  *Flushers
	replaying bool

	mu       sync.Mutex // taken by the flushers to write the fields below
	failed   error      // the last error of a Sink
	fatal    error
	warnings int
}

// report sets n.failed or n.fatal.
func (n *walNode) report(field *error, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	*field = err
}

func (n *walNode) warn(error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.warnings++
}

// newWALNode returns a node that is not started, whose groups are created by the first start.
func newWALNode(t testing.TB, groups int) *walNode {
	t.Helper()
	n := &walNode{t: t, mem: newStateFS(t), boot: boot1, segmentBytes: 1 << 24, inject: func(errfs.Op) error { return nil }}
	must(t, n.mem.MkdirAll("groups"))
	must(t, n.mem.SyncDir("/"))
	must(t, createState(t, n.mem).Close())
	for g := range raftid.Group(groups) {
		n.groups = append(n.groups, &walGroup{node: n, id: g + 1, groupModel: groupModel{replica: logReplica, changing: true}})
	}
	return n
}

// retry repeats a call while it finds the disk full.
func (n *walNode) retry(call func() error) error {
	for {
		if err := call(); !errors.Is(err, vfs.ErrDiskFull) {
			return err
		}
	}
}

// start starts a process with a number of flushers.
func (n *walNode) start(flushers int, cfg WALConfig) error {
	n.fs = errfs.Wrap(n.mem, injectEachIf(func(op errfs.Op) error { return n.inject(op) }))
	n.flushers, n.failed, n.fatal = nil, nil, nil
	for _, g := range n.groups {
		g.log = nil
	}
	state, report, err := statefile.Open(n.fs, stateDir, n.boot)
	if err != nil {
		return err
	}
	n.state, n.sameBoot, n.replaying = state, report.SameBoot, state.WALLayout().Valid()
	err = n.retry(func() error {
		_, err := ReplayWAL(state, groupDir, testSchema)
		return err
	})
	if n.replaying = false; err != nil {
		return err
	}
	if err := state.BeginRun(true); err != nil {
		return err
	}
	n.flushers = NewFlushers(flushers, state, Events{Fatal: func(err error) { n.report(&n.fatal, err) }, Full: func(error) {}})
	cfg.Warn = n.warn
	n.flushers.EnableWAL(cfg)
	if n.direct {
		n.flushers.EnableDirect(seglog.DirectConfig{
			MemoryBytes: 1 << 20, MayReserve: func(int64) bool { return true }, BytesMin: 300, CachedBytes: 1,
		})
	}
	for _, g := range n.groups {
		if err := g.open(); err != nil {
			return err
		}
	}
	return n.retry(state.FinishRecovery)
}

// stop stops the process cleanly.
func (n *walNode) stop() (err error) {
	for _, g := range n.groups {
		err = errors.Join(err, g.close())
	}
	n.flushers.Close()
	return errors.Join(err, n.state.Close())
}

// settle runs stepped flushers until they have no work.
func (n *walNode) settle() {
	n.t.Helper()
	for steps := 0; n.flushers.Step(); steps++ {
		if steps > 10_000 {
			n.t.Fatal("flushers never run out of work")
		}
	}
}

// check opens a crashed disk and compares all groups with their models.
func (n *walNode) check(disk *memfs.FS, boot [16]byte) {
	t := n.t
	t.Helper()
	state, report, err := openReplayed(disk, boot)
	must(t, err)
	if names, _ := disk.List(walDir); len(names) > 0 {
		t.Fatalf("WAL files after the replay = %v, want none", names)
	}
	for _, g := range n.groups {
		if recorded, _ := state.Group(g.id); g.changing && (!state.HasReplica(g.id) || recorded.Replica != g.replica) {
			continue
		}
		log, _, err := g.load(g.config(disk, state, report.SameBoot))
		must(t, err)
		must(t, log.Close())
	}
	if t.Failed() {
		t.FailNow()
	}
}

// checkCrashes checks what a process crash and the two extreme power losses would leave now.
func (n *walNode) checkCrashes() {
	n.t.Helper()
	n.check(n.mem.KillClone(), n.boot)
	n.check(n.mem.CrashClone(0, nil), [16]byte{0xff})
	n.check(n.mem.CrashClone(100, nil), [16]byte{0xff})
}

// checkNoWAL checks that the disk has no WAL files, and that the state file expects none.
func (n *walNode) checkNoWAL() {
	n.t.Helper()
	state, _, err := statefile.Read(n.mem, stateDir, n.boot)
	must(n.t, err)
	if names, err := n.mem.List(walDir); state.WALLayout().Files > 0 || len(names) > 0 {
		n.t.Fatalf("after a clean stop: layout in the state file: %+v, WAL files: %v, %v", state.WALLayout(), names, err)
	}
}

// The situations that the scripts must reach.
const (
	seenReplayCrash     = "crash during a replay"
	seenCheckpointCrash = "crash during a checkpoint"
	seenVoidedCrash     = "crash after a truncation and a large flush"
	seenTornThenCrash   = "torn frame, then a second crash"
	seenErased          = "a file was erased"
	seenReuse           = "reused file"
	seenRecreated       = "replica with WAL records replaced"
	seenShared          = "frame with several groups"
	seenReorderedCrash  = "crash with a frame on disk before an earlier one"
	seenPipelined       = "group with flushes in several frames"
	seenSuspended       = "flush that waits for earlier frames"
	seenStranded        = "stranded flush behind one in a frame"
	seenCleanStop       = "clean stop with a WAL"
	seenReplayFull      = "full disk during a replay"
	seenFrameWriteFull  = "frames resume after a full disk in a write"
	seenFrameSyncFull   = "frames resume after a full disk in a sync"
	seenLayoutFull      = "full disk in the record of a layout"
	seenParked          = "parked writer"
	seenInMemory        = "append without a flusher"
	seenBufferedCrash   = "crash with acknowledged entries in a buffer"
	seenBufferedCut     = "truncation with a buffer"
	seenBufferedRoll    = "roll with a buffer"
	seenBufferedFull    = "full disk with a buffer"
	seenPartialTurn     = "turn that leaves messages pending"
)

// walScript drives a walNode at random. It continues on the disks that its crashes leave.
type walScript struct {
	*walNode
	rng, crashRNG *rand.Rand
	seen          map[string]int
	// onOp is called before each operation that changes the disk, and may fail it.
	onOp   func(errfs.Op) error
	faults int // operations that onOp has failed

	crashAt    func(errfs.Op) bool // selects the operation before which the process ends, or nil
	crashed    *walCrash
	torn       bool                  // an earlier crash tore a frame
	begun      map[string]bool       // the files whose first frame this process has written
	largeSince map[raftid.Group]bool // a large flush has followed the last truncation
	frameFull  string                // the situation that the next frame completes, or ""
}

// walCrash is the state at a crash. What the process does afterward is dropped.
type walCrash struct {
	disk   *memfs.FS
	boot   [16]byte
	models []groupModel
}

func newWALScript(t testing.TB, seed uint64, seen map[string]int) *walScript {
	c := &walScript{
		walNode: newWALNode(t, 3), rng: rand.New(rand.NewPCG(seed, 25)), crashRNG: rand.New(rand.NewPCG(seed, 26)),
		seen: seen, largeSince: map[raftid.Group]bool{},
	}
	c.segmentBytes, c.inject = 8000, c.observe
	return c
}

// inFrame reports whether op is the write or sync of a frame.
func (c *walScript) inFrame(op errfs.Op) bool {
	return inWAL(op) && (op.Kind == errfs.OpWrite || op.Kind == errfs.OpSyncData) &&
		c.writtenFrame() != nil
}

// writtenFrame returns the frame that the flushers are writing, or nil.
func (c *walScript) writtenFrame() *frame {
	if f := c.flushers; f != nil && f.wal != nil {
		for _, fr := range f.wal.frames {
			if !fr.ended && !slices.Contains(f.waiting, job(fr)) {
				return fr
			}
		}
	}
	return nil
}

func (c *walScript) observe(op errfs.Op) error {
	if c.crashed != nil || slices.Contains([]errfs.Kind{errfs.OpRead, errfs.OpSize, errfs.OpList, errfs.OpClose}, op.Kind) {
		return nil
	}
	if c.crashAt != nil && c.crashAt(op) {
		c.crash(c.inFrame(op))
		return nil
	}
	err := c.onOp(op)
	if err != nil {
		c.faults++
	}
	for _, g := range c.groups {
		if g.buffers() && strings.HasPrefix(op.Path, groupDir(g.id)+"/") {
			c.count(seenBufferedFull, vfs.IsDiskFull(err))
			if changes := g.w.changes; len(changes) > 0 {
				c.count(seenBufferedCut, changes[0].truncateFrom > 0)
				c.count(seenBufferedRoll, changes[0].truncateFrom == 0)
			}
		}
	}
	switch full := vfs.IsDiskFull(err); {
	case full && c.replaying:
		c.seen[seenReplayFull]++
	case full && c.inFrame(op) && op.Kind == errfs.OpWrite:
		c.frameFull = seenFrameWriteFull
	case full && c.inFrame(op):
		c.frameFull = seenFrameSyncFull
	case full && c.flushers != nil && c.flushers.wal != nil && c.flushers.wal.unrecorded.Valid():
		c.seen[seenLayoutFull]++
	case c.inFrame(op) && op.Kind == errfs.OpWrite:
		c.count(c.frameFull, c.frameFull != "")
		c.count(seenShared, len(c.writtenFrame().flushes) > 1)
		c.count(seenReuse, op.Off == 0 && c.begun[op.Path])
		c.frameFull, c.begun[op.Path] = "", true
	}
	return err
}

func (c *walScript) count(situation string, reached bool) {
	if reached {
		c.seen[situation]++
	}
}

// framesReordered reports whether a frame is on disk before an earlier one.
func (c *walScript) framesReordered() bool {
	if c.flushers == nil || c.flushers.wal == nil {
		return false
	}
	frames := c.flushers.wal.frames
	return len(frames) > 1 && !frames[0].ended && frames[1].ended
}

// countCrash counts the situations of a crash at this moment.
func (c *walScript) countCrash() {
	c.count(seenReplayCrash, c.replaying)
	c.count(seenTornThenCrash, c.torn)
	if c.flushers == nil || c.flushers.wal == nil {
		return
	}
	c.count(seenCheckpointCrash, c.flushers.wal.target > c.flushers.wal.ring.Layout().Start)
	c.count(seenReorderedCrash, c.framesReordered())
	for _, g := range c.groups {
		c.count(seenVoidedCrash, c.largeSince[g.id] && g.acked() && hasVoidRecord(c.writtenState(), g.id))
		c.count(seenBufferedCrash, g.buffers() && g.acked())
	}
}

// writtenState reads the state file from the disk. The open one is locked during its own writes.
func (c *walScript) writtenState() *statefile.File {
	state, _, err := statefile.Read(c.mem, stateDir, c.boot)
	must(c.t, err)
	return state
}

// crash ends the process or the machine now.
func (c *walScript) crash(inFrame bool) {
	c.countCrash()
	k := &walCrash{disk: c.mem.KillClone(), boot: c.boot}
	if inFrame || c.crashRNG.IntN(3) > 0 {
		k.disk = c.mem.CrashClone(c.crashRNG.IntN(3)*10, c.crashRNG)
		k.boot[1]++
	}
	// Most power losses keep all of a small frame or none of it, so the first tear takes several tries.
	for try := 0; inFrame && !c.torn && try < 10; try++ {
		k.disk = c.mem.CrashClone(50, c.crashRNG)
		left := filesOf(c.t, k.disk, walDir)
		c.torn = !maps.Equal(left, filesOf(c.t, c.mem, walDir)) && !maps.Equal(left, filesOf(c.t, c.mem.CrashClone(0, nil), walDir))
	}
	for _, g := range c.groups {
		k.models = append(k.models, g.groupModel)
	}
	c.crashed, c.crashAt = k, nil
}

// run takes a number of steps. After an error the process exits and restarts.
func (c *walScript) run(steps int, onError func(error)) {
	err := c.restart()
	for ; steps > 0 || err != nil || c.fatal != nil || c.crashed != nil; steps-- {
		if c.t.Failed() {
			c.t.FailNow()
		}
		if err = errors.Join(err, c.fatal); err != nil && c.crashed == nil {
			onError(err)
			c.crash(false)
		}
		if k := c.crashed; k != nil {
			c.mem, c.boot, c.crashed = k.disk, k.boot, nil
			for i, g := range c.groups {
				g.groupModel = k.models[i]
			}
			if left := c.rng.IntN(24); left < 8 { // often during the replay
				c.crashAt = func(errfs.Op) bool { left--; return left < 0 }
			}
			err = c.restart()
		} else {
			err = c.step()
		}
	}
}

func (c *walScript) restart() error {
	c.begun, c.frameFull = map[string]bool{}, ""
	cfg := tinyWAL(c.rng)
	c.direct = cfg.LargeFlushBytes%2 == 0
	if c.rng.IntN(10) == 0 {
		cfg.Bytes = 0
	}
	if err := c.start(0, cfg); err != nil {
		return err
	}

	// The steps may be smaller than a flush that suits the WAL, so that turns meet frames in flight.
	if cfg.LargeFlushBytes%2 == 0 {
		c.flushers.SetSteps(400, func() int64 { return cfg.LargeFlushBytes / 2 })
	}
	return nil
}

// step makes one random call.
func (c *walScript) step() error {
	g := c.groups[c.rng.IntN(len(c.groups))]
	switch kind, length := c.rng.IntN(100), len(g.newest().entries); {
	case kind < 38:
		last := g.log.Segments().LastIndex()
		g.add(c.rng.IntN(500))
		c.count(seenInMemory, g.log.Segments().LastIndex() > last)
	case kind < 41:
		g.add()
	case kind < 45:
		g.add(2400)
		c.largeSince[g.id] = true
	case kind < 50 && length > 0:
		size := []int{c.rng.IntN(300), 2400}[c.rng.IntN(2)]
		g.submit(max(length-1-c.rng.IntN(5), 0), size)
		c.largeSince[g.id] = size == 2400
	case kind < 51 || kind > 95 && g.buffers():
		g.w.Roll()
	case kind < 54:
		if kind > 51 {
			c.flushers.EraseWAL()
		}
		c.flushers.checkpointWAL()
		c.count(seenErased, c.flushers.WALStats().Erased > 0)
	case kind > 90 && kind < 95:
		c.flushers.QueueIdleWork()
	case kind < 55:
		c.flushers.WriteRecoveryPoints()
	case kind < 57:
		return c.reopen(g, kind == 56)
	case kind < 58:
		return c.stopAndStart()
	case kind < 59:
		left := c.rng.IntN(10)
		c.crashAt = func(errfs.Op) bool { left--; return left < 0 }
	case kind < 60:
		c.crashAt = func(op errfs.Op) bool { return c.inFrame(op) && op.Kind == errfs.OpSyncData }
	default:
		for range c.rng.IntN(8) {
			c.stepFlushers()
		}
		c.count(seenParked, c.flushers.Parked() > 0)
		c.flushers.Retry()
	}
	return nil
}

// stepFlushers does any job, but often leaves frames in flight, like a slow disk.
func (c *walScript) stepFlushers() {
	c.flushers.StepAny(func(jobs int) int {
		i := c.rng.IntN(jobs)
		if _, writes := c.flushers.waiting[i].(*frame); writes {
			i = max(i, c.rng.IntN(jobs))
		}
		return i
	})
	for _, g := range c.groups {
		u := &g.w.wal
		c.count(seenPipelined, u.inFrames > 1 && len(c.flushers.wal.frames) > 1)
		c.count(seenSuspended, g.w.state == writerLogged && len(g.w.flushing) > 0)
		c.count(seenPartialTurn, g.w.turn.bytes > 0 && len(g.w.pending) > 0)
		c.count(seenStranded, u.stranded() && u.inFrames > 0)
	}
}

// reopen closes a group and opens it again, or a new replica in its place.
func (c *walScript) reopen(g *walGroup, replace bool) error {
	if err := errors.Join(g.close(), c.fatal); err != nil {
		return err
	}
	g.changing = replace
	c.count(seenRecreated, replace && hasVoidRecord(c.state, g.id))
	return g.open()
}

func (c *walScript) stopAndStart() error {
	used, faults := c.state.WALLayout().Valid(), c.faults
	if err := errors.Join(c.stop(), c.fatal); err != nil || c.crashed != nil {
		return err
	}
	if faults == c.faults { // otherwise the WAL or its records may stay
		c.checkNoWAL()
		c.count(seenCleanStop, used)
	}
	return c.restart()
}

// finish heals the disk and checks that every message gets its response, and that a checkpoint
// completes and frames resume.
func (c *walScript) finish() {
	c.onOp, c.crashAt = func(errfs.Op) error { return nil }, nil
	c.flushers.Retry()
	c.settle()
	c.flushers.checkpointWAL()
	c.settle()
	must(c.t, c.fatal)
	for _, g := range c.groups {
		if !g.acked() {
			c.t.Fatalf("group %d: %d messages have no response", g.id, len(g.versions)-1)
		}
	}
	if a := c.flushers.wal; a != nil && (a.syncing > 0 || a.unsynced.Len() > 0 && a.oldest() < a.target || a.ring.Layout().Start < max(a.target, a.resumeAt)) {
		c.t.Fatalf("checkpoint is stuck: %+v, layout %+v", a, a.ring.Layout())
	}
	c.checkCrashes()
	must(c.t, c.stop())
	if a := c.flushers.wal; a != nil && a.buffered != 0 {
		c.t.Fatalf("%d bytes of the buffer budget are in use after a stop", a.buffered)
	}
	c.checkNoWAL()
	c.check(c.mem.CrashClone(0, nil), [16]byte{0xff})
}
