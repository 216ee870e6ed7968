package raftgroup

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"sync"
	"time"
	"unsafe"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Once the only member of a Raft group has elected itself, Raft has one rule left: an entry is
// committed when it is durable. The Core then applies that rule itself, which saves most of a
// turn's allocations. The log is the same, and Raft takes over again before another member joins.
//
// Suppose that entries up to 50 are applied and 51 is being written when a learner is to be added.
// Raft has seen nothing since its election. endSolo builds a new Raft node that leads in the same
// term with 50 applied, and proposes 51 to it without writing that entry again.

// solo is the state of a leader that runs without Raft.
type solo struct {
	active  bool
	entries []*pb.Entry   // proposed and not yet applied
	store   []*pb.Message // for the log writer, from this turn
}

// goSolo stops using Raft if this replica is alone and all its entries are applied. Raft must have
// no output left.
func (c *Core) goSolo() {
	c.solo.active = !c.IsReplicated() && c.Ready() && c.applied == c.lastIndex &&
		c.node.BasicStatus().RaftState == raft.StateLeader
}

// soloAppend is a storage message with all that it points to, which saves eight allocations.
type soloAppend struct {
	store, ack         pb.Message
	storeType, ackType pb.MessageType
	self, term, last   uint64
	responses          [1]*pb.Message
}

// soloEntry is an entry with the index that it points to.
type soloEntry struct {
	pb.Entry
	index uint64
}

// proposeSolo copies entries to the end of the log.
func (c *Core) proposeSolo(entries []*pb.Entry) {
	a := &soloAppend{
		storeType: pb.MsgStorageAppend,
		ackType:   pb.MsgAppResp,
		self:      uint64(c.id),
		term:      uint64(c.term),
		last:      uint64(c.lastIndex),
	}

	a.store.Entries = make([]*pb.Entry, len(entries))
	for i, proposed := range entries {
		invariant.Check(proposed.GetType() == pb.EntryNormal, "membership entry proposed without Raft")
		a.last++
		e := &soloEntry{index: a.last}
		e.Index = &e.index
		e.Term = &a.term
		e.Data = copyPayload(proposed)
		a.store.Entries[i] = &e.Entry
	}

	// This is the acknowledgment that Raft would attach. The log writer returns it once the entries
	// are durable, and commitSolo then commits up to its index.
	a.ack.Type = &a.ackType
	a.ack.From = &a.self
	a.ack.To = &a.self
	a.ack.Term = &a.term
	a.ack.Index = &a.last
	a.responses[0] = &a.ack

	a.store.Type = &a.storeType
	a.store.Responses = a.responses[:]

	c.log.Staged(a.store.Entries)
	c.stagedLast = raftid.Index(a.last)
	c.solo.entries = append(c.solo.entries, a.store.Entries...)
	c.solo.store = append(c.solo.store, &a.store)
}

// commitSolo applies the entries that the log writer's responses report as durable.
func (c *Core) commitSolo(now time.Time, responses []*pb.Message) error {
	for _, m := range responses {
		if isAck(m) {
			c.commit = max(c.commit, raftid.Index(m.GetIndex()))
		}
	}
	durable := int(c.commit - c.applied)
	if durable == 0 {
		return nil
	}

	c.now = now
	if err := c.apply(now, c.solo.entries[:durable]); err != nil {
		return err
	}

	// The batches are written and applied, and no peer has them, so their buffers are free.
	for _, e := range c.solo.entries[:durable] {
		recyclePayload(e)
	}
	c.solo.entries = slices.Delete(c.solo.entries, 0, durable)
	return nil
}

// takeSoloStore returns the storage messages of this turn that are not in Raft's output. The
// result is valid until the next proposal.
func (c *Core) takeSoloStore() []*pb.Message {
	store := c.solo.store
	c.solo.store = store[:0]
	return store
}

// switchedStorage lets a Raft node change its storage.
type switchedStorage struct{ raft.Storage }

// endSolo replaces Raft's state, which has fallen behind, with an equivalent of the Core's. The
// term stays, so clients notice nothing. The entries in flight are applied together, once the last
// of them is durable.
func (c *Core) endSolo() {
	if !c.solo.active {
		return
	}

	// Until Raft knows the entries in flight, it must not see that some of them are written.
	log := &switchedStorage{}
	node, err := c.replayElection(log)
	if err == nil && len(c.solo.entries) > 0 {
		err = node.Step(&pb.Message{Type: pb.MsgProp.Enum(), From: new(uint64(c.id)), Entries: c.solo.entries})
		for _, m := range node.Ready().Messages {
			// The log writer has the entries already, and responds once they are durable.
			c.solo.store = append(c.solo.store, &pb.Message{Type: m.Type, Responses: m.GetResponses()})
		}
	}
	invariant.Check(err == nil, "restart Raft: %v", err)

	log.Storage = c.storage
	c.node = node
	c.solo.active = false
	c.solo.entries = nil
}

// replayElection returns a Raft node on log that leads in the current term and has applied what
// this replica has. The election is held again, in memory and from just before the last applied
// entry: the new leader's first entry has that entry's index and term.
func (c *Core) replayElection(log *switchedStorage) (*raft.RawNode, error) {
	before := uint64(c.applied - 1)
	earlier := uint64(c.term - 1)
	hard := &pb.HardState{Term: &earlier, Commit: &before}
	start := &pb.SnapshotMetadata{
		Index:     &before,
		Term:      &earlier,
		ConfState: &pb.ConfState{Voters: []uint64{uint64(c.id)}},
	}
	memory := raft.NewMemoryStorage()
	err := errors.Join(memory.SetHardState(hard), memory.ApplySnapshot(&pb.Snapshot{Metadata: start}))

	config := raftConfig(c.id, c.storage, c.logger, c.followers.window)
	log.Storage = memory
	config.Storage = log
	config.Applied = before
	node, failed := raft.NewRawNode(config)
	if err = cmp.Or(err, failed); err != nil {
		return nil, err
	}

	// The real log has the vote and the entry already, so each write counts as durable at once.
	for err = node.Campaign(); err == nil && node.HasReady(); {
		for _, m := range node.Ready().Messages {
			if m.GetType() == pb.MsgStorageAppend {
				err = cmp.Or(err, memory.Append(m.GetEntries()))
			}
			for _, response := range m.GetResponses() {
				err = cmp.Or(err, node.Step(response))
			}
		}
	}

	s := node.BasicStatus()
	leads := s.RaftState == raft.StateLeader && s.GetTerm() == uint64(c.term)
	if err == nil && (!leads || s.Applied != uint64(c.applied)) {
		err = fmt.Errorf("election ends as %s of term %d at index %d", s.RaftState, s.GetTerm(), s.Applied)
	}
	return node, err
}

// A solo leader sends its entries to no peer, so nothing refers to a batch once it is applied. Its
// buffer is then reused, which halves an overloaded node's peak memory.

// Batches of more than 512 bytes and up to 2 MiB are pooled, in eight sizes per power of two.
const pooledMinBits, pooledMaxBits, pooledStepBits = 9, 21, 3

// payloadPools hold pointers to the first bytes of buffers, since a slice would need an allocation.
var payloadPools [(pooledMaxBits - pooledMinBits) << pooledStepBits]sync.Pool

// payloadPool returns the pool for the data of e and the size of its buffers, or nil.
func payloadPool(e *pb.Entry) (_ *sync.Pool, size int) {
	n := len(e.GetData())
	if n <= 1<<pooledMinBits || n > 1<<pooledMaxBits || raftlog.KindOf(e) != seglog.KindBatch {
		return nil, 0
	}

	// For example, 1,100 bytes are above 1<<10, where the sizes rise in steps of 128. They get the
	// first of those, 1,152.
	power := bits.Len(uint(n-1)) - 1
	shift := power - pooledStepBits
	step := (n - 1 - 1<<power) >> shift
	return &payloadPools[(power-pooledMinBits)<<pooledStepBits+step], 1<<power + (step+1)<<shift
}

// copyPayload returns a copy of the data of e.
func copyPayload(e *pb.Entry) []byte {
	pool, size := payloadPool(e)
	if pool == nil {
		return bytes.Clone(e.GetData())
	}

	if first, ok := pool.Get().(*byte); ok {
		return append(unsafe.Slice(first, size)[:0], e.GetData()...)
	}
	return append(make([]byte, 0, size), e.GetData()...)
}

// recyclePayload releases the data of e, which must be from copyPayload.
func recyclePayload(e *pb.Entry) {
	if pool, _ := payloadPool(e); pool != nil {
		pool.Put(&e.Data[0])
	}
}
