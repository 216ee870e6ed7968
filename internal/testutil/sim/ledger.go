package sim

import (
	"errors"
	"fmt"
	"hash/crc64"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	kafkarecord "github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/appendtimes"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// ledger is the reference model of one Raft group: its committed log as first observed, and the
// state from an independent replay.
type ledger struct {
	entries []record // consecutive from index 2
	early   map[raftid.Index]arrival
	leaders map[batch.Term]raftid.Replica
	term    batch.Term // highest term in leaders
	// expiries holds the terms of deposed leaders' expire and evict entries; truncatedExpiries
	// counts those that were overwritten. inherited holds the offsets of batches not known to be
	// committed when the next leader was elected.
	expiries          map[raftid.Index]batch.Term
	truncatedExpiries int
	inherited         map[batch.Offset]bool

	// created holds, by its next offset, the virtual time at which a batch of Swarm.Untimed was
	// first sent.
	created  map[batch.Offset]time.Duration
	timeline appendtimes.Timeline

	// configurations are the committed memberships, oldest first.
	configurations []configuration

	initial  []byte // body of the initial snapshot
	machine  machine
	logStart batch.Offset
	high     batch.Offset
	keyed    *keyedLog // has records only if decoded is set
	decoded  bool
	keys     *keyModel // nil without idempotency keys
	txns     *txnLog
	shares   *shareLog
	// spec and transactions are nil unless the partition has transactions.
	spec         *groupSpec
	transactions *txnModel

	producers int          // producer numbers assigned so far
	acked     batch.Offset // offset after the last acknowledged batch
	published batch.Offset // highest log start offset in any replica's status
}

// record is a committed entry and the state after it.
type record struct {
	term           batch.Term
	sum            uint64 // checksum of kind, version, term and data
	state          uint64 // checksum of the encoded state
	logStart, high batch.Offset
	compaction     sections.Compaction
	keysHeld       int64
	agreement      keyrules.Agreement
}

// arrival is an entry that was observed before its predecessors.
type arrival struct{ entry seglog.Entry }

// machine is the reference state machine.
type machine interface {
	AppendTo(dst []byte) []byte
	// command applies an entry that is not a batch.
	command(e seglog.Entry) error
}

// table is the reference state of a partition.
type table struct {
	*dedupe.Table
	keys        *keyrules.State // the keyModel applies the entries to it
	txns        *txnLog         // the ledger applies the entries to it
	shares      *shareLog       // likewise
	expired     int
	runs        map[batch.ProducerID]*run
	appendTimes map[batch.Offset]int64 // of the batches that have one, by base offset
}

func newLedger(m machine) *ledger {
	l := &ledger{
		early: map[raftid.Index]arrival{}, leaders: map[batch.Term]raftid.Replica{}, machine: m, initial: m.AppendTo(nil),
		expiries: map[raftid.Index]batch.Term{}, inherited: map[batch.Offset]bool{}, created: map[batch.Offset]time.Duration{},
		keyed: newKeyedLog(), txns: newTxnLog(), shares: newShareLog(),
	}
	if t, partition := m.(*table); partition {
		t.txns, t.shares = l.txns, l.shares
	}
	return l
}

var polynomial = crc64.MakeTable(crc64.ECMA)

func sumOf(e seglog.Entry) uint64 {
	head := fmt.Appendf(nil, "%d %d %d ", e.Kind, e.Version, e.Term)
	return crc64.Update(crc64.Checksum(head, polynomial), polynomial, e.Data)
}

// at returns the record at an index, or nil if it is unknown.
func (l *ledger) at(i raftid.Index) *record {
	if i < 2 || int(i-2) >= len(l.entries) {
		return nil
	}
	return &l.entries[i-2]
}

// committed records that a replica has committed an entry, and compares it with earlier
// observations.
func (l *ledger) committed(i raftid.Index, e seglog.Entry) error {
	if known := l.at(i); known != nil {
		if known.sum != sumOf(e) {
			return fmt.Errorf("entry %d committed with term %d (%v) differs from the one committed earlier with term %d", i, e.Term, e.Kind, known.term)
		}
		return nil
	}
	if int(i-2) > len(l.entries) {
		l.early[i] = arrival{e}
		return nil
	}
	for {
		if err := l.apply(i, e); err != nil {
			return err
		}
		i++
		next, ok := l.early[i]
		if !ok {
			return nil
		}
		delete(l.early, i)
		e = next.entry
	}
}

// deposed records an expire or evict entry of a deposed leader.
func (l *ledger) deposed(i raftid.Index, term batch.Term) {
	if known := l.at(i); known == nil {
		l.expiries[i] = term
	} else if known.term != term {
		l.truncatedExpiries++
	}
}

// apply applies an entry to the reference state.
func (l *ledger) apply(i raftid.Index, e seglog.Entry) error {
	var err error
	if l.keys != nil {
		err = l.keys.apply(i, e)
	}
	if err == nil {
		err = l.applyKind(i, e)
	}
	if err != nil {
		return fmt.Errorf("committed entry %d: %w", i, err)
	}
	if sent, ok := l.expiries[i]; ok && sent != e.Term {
		l.truncatedExpiries++
	}
	r := record{term: e.Term, sum: sumOf(e), logStart: l.logStart, high: l.high, compaction: l.keyed.state()}
	state := l.machine.AppendTo(nil)
	if l.keys != nil {
		state, r.keysHeld = l.keys.table.keys.AppendTo(state), l.keys.held()
		r.agreement = l.keys.settings.Agreement()
	}
	state = append(l.txns.appendTo(state), l.shares.section...)
	r.state = crc64.Checksum(l.timeline.AppendTo(state), polynomial)
	l.entries = append(l.entries, r)
	return l.shares.runDue(i)
}

func (l *ledger) applyKind(i raftid.Index, e seglog.Entry) (err error) {
	switch e.Kind {
	case seglog.KindBatch:
		err = l.applyBatch(i, e)
	case seglog.KindEmpty:
	case seglog.KindKeySettings, seglog.KindKeys, seglog.KindDuplicates:
		if l.keys == nil {
			err = fmt.Errorf("kind %d without idempotency keys", e.Kind)
		}
	case seglog.KindConfChangeV2:
		err = l.applyChange(i, e)
	case seglog.KindLogStart:
		l.logStart = max(l.logStart, batch.Offset(number(e.Data)))
		l.txns.dropBefore(l.logStart)
		err = l.checkDigests(batch.Offset(number(e.Data)))
		l.timeline = l.timeline.From(l.logStart)
	case seglog.KindAppendTime:
		err = l.applyAppendTime(e)
	case seglog.KindBegin:
		err = l.applyBegin(i, e)
	case seglog.KindAborted:
		err = l.txns.applyFrame(e)
	case seglog.KindShare:
		err = l.shares.apply(i, e)
	case seglog.KindCompact:
		var c sections.Compaction
		c, err = sections.ParseCompaction(e.Data)
		if err == nil && c.Target > l.keyed.state().Target {
			err = l.checkDigests(c.Target)
		}
		l.keyed.states = append(l.keyed.states, compactionState{Compaction: c})
		if stable := max(l.txns.stableAt(l.high), l.logStart); c.Target > stable {
			err = fmt.Errorf("compaction target %d is above the last stable offset %d", c.Target, stable)
		}
	default:
		err = l.machine.command(e)
	}
	return err
}

func (l *ledger) applyBatch(i raftid.Index, e seglog.Entry) error {
	check := batch.CheckStored
	if l.keys != nil {
		check = batch.CheckCompacted
	}
	h, err := check(e.Data)
	t, partition := l.machine.(*table)
	if err != nil || !partition {
		return fmt.Errorf("batch in a log of %T: %w", l.machine, err)
	}
	d := t.Decide(h.Identity())
	if h.Term != e.Term || h.BaseOffset != l.high || h.Size != len(e.Data) || d.Outcome != dedupe.Append {
		return fmt.Errorf("batch has term %d, offset %d, %d bytes, decision %v %v; want an append with term %d, %d bytes, offset %d",
			h.Term, h.BaseOffset, h.Size, d.Outcome, d.Reason, e.Term, len(e.Data), l.high)
	}
	p, err := l.txns.add(h, e.Data)
	if err != nil {
		return err
	}
	t.record(h)
	if e.Term < l.term {
		l.inherited[h.BaseOffset] = true
	}
	l.high = h.NextOffset()
	if h.MaxTimestamp <= backdated {
		l.created[l.high] = time.Duration(h.BaseTimestamp) * time.Millisecond
	}
	if !l.decoded {
		return nil
	}
	err = l.keyed.add(h, e.Data, p, l.identify)
	l.keyed.linkBefore(l.txns.stableAt(l.high))
	if err != nil || p == nil {
		return err
	}
	if err := l.transactions.checkEntry(l.spec, i, p); err != nil || h.Control() {
		return err
	}
	return l.transactions.stored(l.transactions.sends[l.keyed.records[h.BaseOffset].id.Number], p, h.BaseOffset)
}

func (l *ledger) applyAppendTime(e seglog.Entry) error {
	p, err := appendtimes.ParsePoint(e.Data)
	if err != nil {
		return err
	}
	if p.Next > l.high || p.Next <= l.timeline.End() {
		return fmt.Errorf("append time for offset %d, want one above %d and up to %d", p.Next, l.timeline.End(), l.high)
	}
	l.timeline = l.timeline.With(p)
	return nil
}

func (l *ledger) applyBegin(i raftid.Index, e seglog.Entry) error {
	if l.transactions == nil {
		return errors.New("begin frame in a partition without transactions")
	}
	p, err := l.txns.begin(e)
	if err != nil {
		return err
	}
	return l.transactions.checkEntry(l.spec, i, p)
}

// identify returns the history's value at the base offset of a batch, given its first record.
func (l *ledger) identify(r *kafkarecord.Record) (history.Value, error) {
	if l.keys != nil {
		return l.keys.sends[number(r.LastHeader(sendHeader))].first, nil
	}
	return history.ParsePayload(r.Value)
}

var errNoModel = errors.New("no case in table.command for entries of kind")

// command implements machine. It shares no code with package partition, whose results it checks.
func (t *table) command(e seglog.Entry) error {
	switch e.Kind {
	case seglog.KindRules:
		return t.SetRules(uint16(number(e.Data)))
	case seglog.KindLeaderChange:
		t.SetLeaderStart(batch.Offset(number(e.Data)))
	case seglog.KindClock:
		t.SetClock(number(e.Data))
	case seglog.KindChecksum:
		if recorded, want := uint64(number(e.Data)), t.Checksum()+t.keys.Checksum()+t.txns.checksum()+t.shares.checksum(); recorded != want {
			return fmt.Errorf("checksum = %x, want %x from the replay", recorded, want)
		}
	case seglog.KindExpire, seglog.KindEvict:
		list, err := dedupe.ParseExpired(e.Data)
		if err != nil {
			return err
		}
		t.Expire(list)
		t.expired += len(list)
		for _, f := range list {
			if t.txns.open[f.ID] != nil {
				return fmt.Errorf("producer %x is removed while its transaction is open", f.ID)
			}
			t.txns.removed[f.ID] = true
			delete(t.runs, f.ID)
		}
	case seglog.KindDigests:
		return t.keepDigests(e.Data)
	case seglog.KindRaiseWatermarks:
		return errors.New("expiry watermarks raised without an accepted loss")
	case seglog.KindLostRange:
		return errors.New("lost range set without an accepted loss")
	default:
		return fmt.Errorf("%w %d", errNoModel, e.Kind)
	}
	return nil
}

func number(payload []byte) int64 {
	n := int64(0)
	for _, b := range payload {
		n = n<<8 | int64(b)
	}
	return n
}

// checkSnapshot compares a snapshot with the reference state. known is false if the replay has not
// reached it. After a snapshot install, the log may start later than the leader's.
func (l *ledger) checkSnapshot(b snapshot.Snapshot) (known bool, err error) {
	if b.Index == 1 {
		return true, nil
	}
	r := l.at(b.Index)
	if r == nil {
		return false, nil
	}
	if want := l.membersAt(b.Index); !b.Members.Equal(want.Members) {
		return true, fmt.Errorf("snapshot %d has the members %x, want %x", b.Index, configuration{Members: b.Members}.lists(), want.lists())
	}

	state, err := sections.Decode(b.Sections)
	if err != nil {
		return true, fmt.Errorf("snapshot %d: %w", b.Index, err)
	}
	if state.Compaction != r.compaction {
		return true, fmt.Errorf("snapshot %d has the compaction state %+v, want %+v", b.Index, state.Compaction, r.compaction)
	}

	encoded := slices.Concat(b.Body, b.Sections[snapshot.KeyRunsTag], b.Sections[sections.TransactionsTag], b.Sections[sharesTag])
	encoded = state.AppendTimes.AppendTo(encoded)
	if sum := crc64.Checksum(encoded, polynomial); sum != r.state || b.Term != r.term || b.NextOffset != r.high ||
		b.LogStart < r.logStart || b.LogStart > r.high {
		return true, fmt.Errorf("snapshot %d has term %d, offsets %d to %d, %d bytes; replay has term %d, offsets %d to %d, same state: %t",
			b.Index, b.Term, b.LogStart, b.NextOffset, len(b.Body), r.term, r.logStart, r.high, sum == r.state)
	}
	return true, nil
}
