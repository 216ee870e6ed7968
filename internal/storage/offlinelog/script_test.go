package offlinelog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

// modelState is the expected state of a group after an entry.
type modelState struct {
	entry      seglog.Entry
	body       []byte // snapshot body: a checksum of everything applied
	nextOffset batch.Offset
	logStart   batch.Offset
}

// after returns the state after e. Of a batch it needs only the header.
func (s modelState) after(e seglog.Entry) modelState {
	next := modelState{entry: e, nextOffset: s.nextOffset, logStart: s.logStart}
	applied := e.Data
	switch e.Kind {
	case seglog.KindBatch:
		h, _ := batch.ParseHeader(e.Data)
		next.nextOffset = h.NextOffset()
		applied = e.Data[:batch.HeaderSize]
	case seglog.KindLogStart:
		next.logStart = max(s.logStart, batch.Offset(binary.BigEndian.Uint64(e.Data)))
	}
	next.body = binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(fmt.Append(nil, s.body, e.Term, e.Kind, applied)))
	return next
}

// groupScript writes the files of one group as a running node does, and tracks what they hold.
type groupScript struct {
	t        testing.TB
	rng      *rand.Rand // for the script
	crashRNG *rand.Rand // for the crashes
	cfg      raftlog.Config
	log      *raftlog.Log
	states   []modelState // [i] is the state after entry 1+i
	term     batch.Term   // the newest term
}

// newGroupScript returns an open group without entries.
func newGroupScript(t testing.TB, seed uint64, disk *memfs.FS, segmentBytes int64) *groupScript {
	t.Helper()
	c := &groupScript{
		t: t, rng: rand.New(rand.NewPCG(seed, 5)), crashRNG: rand.New(rand.NewPCG(seed, 6)),
		cfg:    logConfig(disk, createState(t, disk)),
		states: []modelState{{body: []byte("first"), entry: seglog.Entry{Term: 1}}}, term: 1,
	}
	c.cfg.SegmentBytes = segmentBytes
	must(t, errors.Join(disk.MkdirAll("groups"), disk.SyncDir("/")))
	must(t, raftlog.CreateGroup(c.cfg, c.snap(1)))
	c.open()
	return c
}

// builtGroup returns an open group whose segments have four random entries each, and a snapshot.
func builtGroup(t testing.TB, disk *memfs.FS, segments int) *groupScript {
	t.Helper()
	c := newGroupScript(t, 7, disk, 1<<20)
	for n := range segments {
		if n > 0 {
			c.roll()
		}
		for range 4 {
			c.putRandom()
		}
	}
	return c
}

func (c *groupScript) open() {
	var err error
	c.log, _, err = raftlog.OpenGroup(c.cfg)
	must(c.t, err)
}

// close ends the group as a clean stop does.
func (c *groupScript) close() {
	c.recordEnd()
	must(c.t, errors.Join(c.log.Close(), c.cfg.State.Close()))
}

// recordEnd raises the recovery point to the end of the log.
func (c *groupScript) recordEnd() {
	position, err := c.cfg.State.SetRecoveryPoint(1, c.log.Segments().End())
	must(c.t, errors.Join(err, c.cfg.State.Sync(position)))
}

// snap returns the snapshot at index.
func (c *groupScript) snap(index raftid.Index) snapshot.Snapshot {
	s := c.states[index-1]
	return snapshot.Snapshot{
		Cluster: c.cfg.Identity.Cluster, Group: 1, Index: index, Term: s.entry.Term,
		Members: snapshot.Members{Voters: []uint64{uint64(logReplica)}}, LogStart: s.logStart, NextOffset: s.nextOffset, Body: s.body,
	}
}

func (c *groupScript) last() raftid.Index { return raftid.Index(len(c.states)) }

func (c *groupScript) end() modelState { return c.states[len(c.states)-1] }

func (c *groupScript) firsts() (firsts []raftid.Index) {
	for _, s := range c.log.Segments().Segments() {
		firsts = append(firsts, s.First)
	}
	return firsts
}

func (c *groupScript) path(first raftid.Index, suffix string) string {
	return filepath.Join(c.cfg.Dir, fmt.Sprintf("%020d%s", first, suffix))
}

// frame returns an entry whose payload is one number.
func frame(kind seglog.Kind, offset batch.Offset) seglog.Entry {
	return seglog.Entry{Kind: kind, Version: 1, Term: 1, Data: binary.BigEndian.AppendUint64(nil, uint64(offset))}
}

// put durably appends an entry in the newest term.
func (c *groupScript) put(e seglog.Entry) {
	e.Term = c.term
	c.states = append(c.states, c.end().after(e))
	must(c.t, errors.Join(c.log.Segments().Append([]seglog.Entry{e}), c.log.Segments().Sync()))
}

// beginTerm appends the empty entry of a new leader.
func (c *groupScript) beginTerm() {
	c.term++
	must(c.t, raftlog.Closed(c.cfg).EnterTerm(uint64(c.term)))
	c.put(seglog.Entry{Kind: seglog.KindEmpty, Version: 1})
}

func (c *groupScript) putRecord(payload string) {
	c.put(seglog.Entry{Kind: seglog.KindBatch, Data: replicatest.Stored(c.end().nextOffset, c.term, payload)})
}

func (c *groupScript) putLogStart(offset batch.Offset) { c.put(frame(seglog.KindLogStart, offset)) }

func (c *groupScript) putRandom() {
	switch s := c.end(); c.rng.IntN(8) {
	case 0:
		c.beginTerm()
	case 1:
		c.put(frame(seglog.KindClock, 0))
	case 2:
		c.putLogStart(s.logStart + batch.Offset(c.rng.Int64N(int64(s.nextOffset-s.logStart)+1)))
	default:
		c.putRecord(strings.Repeat("x", c.rng.IntN(400)))
	}
}

// roll starts a segment and writes its snapshot.
func (c *groupScript) roll() {
	must(c.t, errors.Join(c.log.Segments().Roll(), c.log.AddSnapshot(c.snap(c.last()))))
}

// step makes one random change.
func (c *groupScript) step() {
	segments := c.log.Segments().Segments()
	switch c.rng.IntN(12) {
	default:
		for range c.rng.IntN(7) {
			c.putRandom()
		}
	case 6:
		must(c.t, c.log.Segments().Roll())
	case 7, 8:
		for _, s := range segments {
			if !c.log.HasSnapshot(s.First) && c.rng.IntN(2) == 0 {
				must(c.t, c.log.AddSnapshot(c.snap(s.First-1)))
				break
			}
		}
	case 9: // retention
		for _, s := range slices.Backward(segments) {
			if c.log.HasSnapshot(s.First) && s.FirstOffset <= c.end().logStart {
				must(c.t, c.log.DropBefore(s.First))
				break
			}
		}
	case 10:
		c.recordEnd()
	case 11:
		c.restart()
	}
}

// restart reopens the group, sometimes through a truncation of entries that nothing relies on yet.
func (c *groupScript) restart() {
	c.recordEnd()
	must(c.t, c.log.Close())
	c.open()

	kept := c.log.LoadedSnapshot().Index
	for c.states[kept-1].logStart < c.log.Segments().FirstOffset() {
		kept++
	}
	if kept == c.last() || c.rng.IntN(2) == 0 {
		return
	}

	from := kept + 1 + raftid.Index(c.rng.IntN(int(c.last()-kept)))
	must(c.t, errors.Join(c.log.Close(), c.cfg.State.Begin(statefile.Intent{Kind: statefile.IntentTruncate, Index: from}, 1)))
	c.states = c.states[:from-1]
	c.open()
	c.beginTerm()
}

// holds reports whether e is the entry that the script has written at index.
func (c *groupScript) holds(index raftid.Index, e seglog.Entry) bool {
	return index <= c.last() && e.Kind == c.states[index-1].entry.Kind && bytes.Equal(e.Data, c.states[index-1].entry.Data)
}
