// Package txnhistory is the checker of `oncemq verify --transactions`. It records the transactions
// on one topic, their outcomes and what read_committed consumers got, and finds what a correct
// cluster cannot have done. It has no clock and no network.
//
// The parts of a transaction are its records, each with a unique Value, and at most one offset of a
// consumer group. A record is visible if the last read of its partition has it, and an offset if
// the next stable OffsetFetch of its group returns it. A correct cluster satisfies the following.
//
//  1. No part of an aborted transaction is ever read (AbortedRead), and no record before its
//     producer has asked to commit (UncommittedRead).
//  2. A committed transaction is visible (Lost).
//  3. All parts of a transaction are visible or none, also if its outcome is unknown (Torn).
//  4. A record is at one offset (history.Duplicate), which is the acknowledged one
//     (history.WrongOffset), and was sent to that partition (history.Phantom).
//  5. A read returns every visible record of its range (SkippedRead).
//  6. A group's offset changes only to that of its latest transaction (WrongGroupOffset).
//  7. No transactions have read each other's records, directly or through others (ReadCycle).
//  8. A fenced producer cannot commit (FencedCommit).
//  9. Once all transactions have ended, the last stable offset reaches the high watermark, and no
//     group has a pending offset (Stuck).
//
// Interleaved writes are no violation, because Kafka assigns offsets before the commit.
//
// A History takes about 150 bytes per transaction, 40 per record and 4 for each transaction whose
// records another has read. Reads are checked as they arrive, and their records are not kept.
package txnhistory

import (
	"fmt"
	"sync"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// ID numbers the transactions of a History from 0.
type ID int32

// None is the ID of no transaction.
const None ID = -1

// Value identifies a record by its transaction and its position among that transaction's records.
type Value struct {
	Transaction ID
	Index       int64
}

// Record is a record that a consumer got.
type Record struct {
	Offset batch.Offset
	Value  Value
}

// Outcome is what the producer of a transaction knows about it.
type Outcome uint8

// The outcomes.
const (
	Aborted   Outcome = iota // the producer has not asked to commit, or was definitely rejected
	Unknown                  // the producer has asked to commit, and has no definite response
	Committed                // the commit was acknowledged
)

// String returns the outcome as an adjective.
func (o Outcome) String() string {
	return [...]string{"aborted", "outcome unknown", "committed"}[o]
}

// GroupOffset is the committed offset of a consumer group, with the transaction that sent it.
type GroupOffset struct {
	Offset batch.Offset
	By     ID
}

// NoOffset is the GroupOffset of a group that has committed nothing.
var NoOffset = GroupOffset{-1, None}

// visibility is what is known about a part of a transaction.
type visibility uint8

const (
	undecided visibility = iota
	visible
	invisible
)

// write is a record that was sent. Its offsets are -1 until they are known.
type write struct {
	acknowledged, read batch.Offset
	partition          int32
	readBack           bool // the last read has it
	early              bool // it was read before its producer asked to commit
	duplicated         bool
}

// transaction is what is known about a transaction.
type transaction struct {
	producer string
	writes   []write
	sources  []ID // the transactions whose records it has read
	outcome  Outcome
	fenced   bool

	group  *group // nil unless it has sent an offset
	offset batch.Offset
	stored visibility // of the offset
}

// group is a consumer group that reads one partition.
type group struct {
	name      string
	partition int32
	current   GroupOffset
	pending   ID // has sent an offset since the last OffsetFetch
}

// read is a read of the offsets [start, end) that returned count records.
type read struct {
	start, end batch.Offset
	reader     ID
	count      int32
}

// partition has the reads of one partition.
type partition struct {
	reads    []read
	visible  []batch.Offset // of the last read, ascending
	complete bool
}

// History records the transactions on one topic. It is safe for concurrent use.
type History struct {
	mu           sync.Mutex
	transactions []*transaction
	partitions   []partition
	groups       map[string]*group
	found        history.Findings // what needs no later event to be a violation
}

// New returns an empty History for a topic with that many partitions.
func New(partitions int32) *History {
	return &History{partitions: make([]partition, partitions), groups: make(map[string]*group)}
}

// Begin adds a transaction, which counts as aborted until SetOutcome. producer names its producer
// in the evidence.
func (h *History) Begin(producer string) ID {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.transactions = append(h.transactions, &transaction{producer: producer})
	return ID(len(h.transactions) - 1)
}

// Write returns the value of a new record. Call it before the record is sent.
func (h *History) Write(id ID, partition int32) Value {
	h.mu.Lock()
	defer h.mu.Unlock()
	t := h.transactions[id]
	t.writes = append(t.writes, write{acknowledged: -1, read: -1, partition: partition})
	return Value{id, int64(len(t.writes) - 1)}
}

// Acknowledged records the offset that a Produce response gave a value from Write.
func (h *History) Acknowledged(v Value, offset batch.Offset) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.transactions[v.Transaction].writes[v.Index].acknowledged = offset
}

// Fenced records that a newer instance of the producer was initialized before it asked to commit.
func (h *History) Fenced(id ID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.transactions[id].fenced = true
}

// SetOutcome records what the producer knows. It must set Unknown before it sends a commit, and may
// only commit a transaction whose parts were all acknowledged.
func (h *History) SetOutcome(id ID, outcome Outcome) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.transactions[id].outcome = outcome
}

// SendOffset records that a transaction is about to send an offset for a group. FetchedOffset must
// have been called for that group since the last SendOffset.
func (h *History) SendOffset(id ID, groupName string, offset batch.Offset) {
	h.mu.Lock()
	defer h.mu.Unlock()
	t := h.transactions[id]
	t.group, t.offset = h.groups[groupName], offset
	t.group.pending = id
}

// FetchedOffset records the response to an OffsetFetch with require_stable. The transaction of the
// last SendOffset must have ended, or be unable to commit.
func (h *History) FetchedOffset(groupName string, partition int32, got GroupOffset) {
	h.mu.Lock()
	defer h.mu.Unlock()
	g := h.groups[groupName]
	if g == nil {
		g = &group{groupName, partition, NoOffset, None}
		h.groups[groupName] = g
	}
	if g.pending != None {
		t := h.transactions[g.pending]
		t.stored = invisible
		if got == (GroupOffset{t.offset, g.pending}) {
			t.stored, g.current = visible, got
		}
	}
	if got != g.current {
		h.found.Add(WrongGroupOffset, partition, []batch.Offset{got.Offset, g.current.Offset},
			"group %s has offset %d from transaction %d after offset %d from transaction %d",
			groupName, got.Offset, got.By, g.current.Offset, g.current.By)
	}
	g.current, g.pending = got, None
}

// Read records that a transaction has read the offsets [start, end) of a partition with
// read_committed, and got records.
func (h *History) Read(reader ID, partition int32, start, end batch.Offset, records []Record) {
	h.mu.Lock()
	defer h.mu.Unlock()
	t, p := h.transactions[reader], &h.partitions[partition]
	p.reads = append(p.reads, read{start, end, reader, int32(len(records))})
	for _, r := range records {
		source := r.Value.Transaction
		if h.observe(partition, r) != nil && (t.sources == nil || t.sources[len(t.sources)-1] != source) {
			t.sources = append(t.sources, source)
		}
	}
}

// ReadBack records the next records of a partition's last read, which uses read_committed and
// starts at offset 0 after all transactions have ended. complete means that the read has passed
// every acknowledged record. Without that, no record of the partition counts as missing.
func (h *History) ReadBack(partition int32, records []Record, complete bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	p := &h.partitions[partition]
	p.complete = complete
	for _, r := range records {
		p.visible = append(p.visible, r.Offset)
		if w := h.observe(partition, r); w != nil {
			w.readBack = true
		}
	}
}

// observe checks a record that was read, and returns its write, or nil if there is none.
func (h *History) observe(partition int32, r Record) *write {
	id, index := r.Value.Transaction, r.Value.Index
	if id < 0 || int(id) >= len(h.transactions) || index < 0 || index >= int64(len(h.transactions[id].writes)) ||
		h.transactions[id].writes[index].partition != partition {
		h.found.Add(history.Phantom, partition, []batch.Offset{r.Offset}, "offset %d has a record that was not sent there", r.Offset)
		return nil
	}
	t := h.transactions[id]
	w := &t.writes[index]
	switch {
	case w.read < 0:
		w.read, w.early = r.Offset, t.outcome == Aborted
	case w.read != r.Offset && !w.duplicated:
		w.duplicated = true
		h.found.Add(history.Duplicate, partition, []batch.Offset{w.read, r.Offset},
			"record %d of transaction %d is at offsets %d and %d", index, id, w.read, r.Offset)
	}
	return w
}

// Stalled records a partition's offsets after all transactions have ended, and after the last
// stable offset has had ample time to move.
func (h *History) Stalled(partition int32, lastStable, highWatermark batch.Offset) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if lastStable >= highWatermark {
		return
	}
	owner := "a record that was not acknowledged"
	for id, t := range h.transactions {
		for _, w := range t.writes {
			if w.partition == partition && w.acknowledged == lastStable {
				owner = h.describe(ID(id))
			}
		}
	}
	h.found.Add(Stuck, partition, []batch.Offset{lastStable, highWatermark},
		"the last stable offset stays at %d, below the high watermark %d, because of %s", lastStable, highWatermark, owner)
}

// Unstable records that a group still has a pending offset under the conditions of Stalled.
func (h *History) Unstable(groupName string, partition int32) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.found.Add(Stuck, partition, nil, "group %s keeps a pending offset", groupName)
}

// describe names a transaction in the evidence.
func (h *History) describe(id ID) string {
	t := h.transactions[id]
	return fmt.Sprintf("transaction %d (%s, %v)", id, t.producer, t.outcome)
}
