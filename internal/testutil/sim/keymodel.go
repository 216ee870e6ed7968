package sim

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	kafkarecord "github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file holds the reference model of idempotency keys, and checks which records are dropped,
// what their responses say and how long keys last. The model decides every committed batch again
// from the messages that its client sent. It compares keys and payloads byte for byte, and so
// shares no fingerprint, CRC or lookup with the product.

// keyModel follows the committed log of one partition.
type keyModel struct {
	world     *world
	spec      *groupSpec
	ledger    *ledger
	table     *table
	partition int32

	sends      []*keyedSend
	byIdentity map[batch.Identity]*keyedSend

	settings keyrules.Settings
	revision uint64
	// keys are all that were ever stored, by offset. Those from keys[live] on are at or above floor.
	keys   []*storedKey
	live   int
	floor  batch.Offset
	byText map[string][]*storedKey
	// records are all that are committed, by offset. The keys below learnedBelow may have been learned
	// from them. learningTerm is the term in which the latest learning began.
	records      []storedRecord
	learnedBelow batch.Offset
	learningTerm batch.Term
	// frame is the payload of the last entry if that is a keys frame.
	frame []byte
	// anonymous holds the duplicates frames without a producer ID, which do not tell their batch.
	anonymous []*anonymousFrame
	// freeReplies has the event of the latest query that got each such reply.
	freeReplies map[freeReply]int
	// outdated has the Free replies that a deposed leader has given.
	outdated map[freeReply]bool
}

// storedKey is a committed record with an idempotency key.
type storedKey struct {
	keyindex.Row // as in its keys frame
	message      *message
	sent         time.Duration // virtual time, at or before the decision
	clock        int64         // log time

	raw       []byte
	partition int32
	at        position
	removed   int    // the event in which the floor passed it, or math.MaxInt
	cause     string // the counter of its removal
	learned   bool
	// replaced is the entry that has learned the keys of its offset anew, or 0.
	replaced raftid.Index
}

// position is a place in the log, with all that a decision there depends on.
type position struct {
	index       raftid.Index
	floor, next batch.Offset
	settings    keyrules.Settings
	revision    uint64
	term        batch.Term
	step        int // the event in which the entry was first applied
}

type anonymousFrame struct {
	position
	response batch.Offset
	counts   keyrules.Counts
	claimed  bool // by an acknowledgment
}

// verdict is the model's decision on a batch.
type verdict struct {
	position
	stored, added []int32 // offset deltas of the records to store, and of those with a key
	response      batch.Offset
	// What the batch contains: a repeat has its original in the batch, and a renewed key lies below
	// the floor.
	missing, repeat, renewed bool
	// holders are the possible originals in other partitions.
	holders []*storedKey
	// conflicts has the offset deltas of the records that differ from all their possible originals.
	// maybeConflicts counts those that differ from any.
	conflicts      []int32
	maybeConflicts int
}

func (v *verdict) dropped() bool { return len(v.stored) == 0 }

// rejects reports whether v, which is the verdict on s, demands an error.
func (v *verdict) rejects(s *keyedSend) bool {
	return v.missing && v.settings.Missing == keyrules.MissingReject ||
		len(v.conflicts) > 0 && v.settings.Conflict == keyrules.ConflictReject && !s.oneWay
}

func newKeyModel(w *world, spec *groupSpec) *keyModel {
	return &keyModel{
		world: w, spec: spec, ledger: spec.ledger, table: spec.ledger.machine.(*table), partition: spec.id().Partition,
		byIdentity: map[batch.Identity]*keyedSend{}, byText: map[string][]*storedKey{},
		freeReplies: map[freeReply]int{}, outdated: map[freeReply]bool{},
	}
}

func (k *keyModel) held() int64 { return int64(len(k.keys) - k.live) }

// compare adds a duplicate with its possible originals.
func (v *verdict) compare(delta int32, m *message, originals []*message) {
	if !slices.ContainsFunc(originals, m.samePayload) {
		v.conflicts = append(v.conflicts, delta)
	}
	if slices.ContainsFunc(originals, func(original *message) bool { return !m.samePayload(original) }) {
		v.maybeConflicts++
	}
}

// decide applies the rules of docs/reference/idempotency-keys.md to a batch at a position. It looks in other
// partitions only for the records that are not in logged, and leaves the rest to checkAdded.
func (k *keyModel) decide(s *keyedSend, at position, logged []int32) *verdict {
	v := &verdict{position: at, response: at.next}
	var bases []batch.Offset
	first := map[string][]*message{}
	for i, m := range s.messages {
		text := keyText(at.settings, m.idempotencyKey(at.settings))
		originals := first[text]
		v.repeat = v.repeat || originals != nil
		var newest *storedKey // learned records may share a key
		for _, key := range k.byText[text] {
			v.renewed = v.renewed || key.Offset < at.floor
			missed := key.learnedAfter(s) && (originals != nil || slices.Contains(logged, int32(i)))
			if key.countsAt(at.index, at.floor, at.next) && !missed && (newest == nil || key.Offset > newest.Offset) {
				newest = key
			}
		}
		if newest != nil {
			originals, bases = []*message{newest.message}, append(bases, newest.Offset-batch.Offset(i))
		}
		if originals == nil && at.settings.Partitions > 0 && !slices.Contains(logged, int32(i)) {
			for _, key := range k.elsewhere(text, s.step, at.step) {
				originals, v.holders = append(originals, key.message), append(v.holders, key)
			}
		}
		switch {
		case originals != nil:
			v.compare(int32(i), m, originals)
		case text == "":
			v.missing, v.stored = at.settings.Enabled(), append(v.stored, int32(i))
		default:
			first[text], v.stored, v.added = []*message{m}, append(v.stored, int32(i)), append(v.added, int32(i))
		}
	}
	if v.dropped() {
		if v.response = -1 << 31; len(v.holders) == 0 && len(slices.Compact(bases)) == 1 {
			v.response = bases[0]
		}
	}
	return v
}

// apply checks and applies an entry, before the ledger does.
func (k *keyModel) apply(i raftid.Index, e seglog.Entry) error {
	frame := k.frame
	if k.frame = nil; frame != nil && e.Kind != seglog.KindBatch {
		k.world.counts[framesVoid]++
	}
	at := position{i, k.floor, k.ledger.high, k.settings, k.revision, e.Term, k.world.trace.steps}
	switch e.Kind {
	case seglog.KindKeys:
		k.frame = bytes.Clone(e.Data)
	case seglog.KindBatch:
		return k.applyBatch(at, e.Data, frame)
	case seglog.KindDuplicates:
		return k.applyDuplicates(at, e.Data)
	case seglog.KindKeySettings:
		return k.applySettings(at, e.Data)
	case seglog.KindClock:
		k.table.keys.Expire(max(k.table.Clock(), number(e.Data)))
		return k.raiseFloor(k.table.keys.Floor(), k.settings.Window, keysExpired)
	}
	return nil
}

// raiseFloor removes the keys below floor, which must be at least age old in virtual time.
func (k *keyModel) raiseFloor(floor batch.Offset, age time.Duration, counter string) error {
	if floor < k.floor || floor > k.ledger.high {
		return fmt.Errorf("key floor moves from %d to %d at offset %d", k.floor, floor, k.ledger.high)
	}
	for k.floor = floor; k.held() > 0 && k.keys[k.live].Offset < floor; k.live++ {
		if key := k.keys[k.live]; k.world.now-key.sent < age {
			return fmt.Errorf("key of offset %d is removed %v after it was sent, want at least %v", key.Offset, k.world.now-key.sent, age)
		}
		k.keys[k.live].removed, k.keys[k.live].cause = k.world.trace.steps, counter
		k.world.counts[counter]++
	}
	return nil
}

func (k *keyModel) applySettings(at position, payload []byte) error {
	c, err := keyrules.ParseChange(payload)
	if err != nil {
		return err
	}
	if k.table.keys.Settings().Hashed && c.Settings.Enabled() && !c.Settings.Hashed {
		return errors.New("key settings turn keyed checksums off")
	}
	k.world.countIf(hashedLater, c.Settings.Hashed && !k.table.keys.Settings().Hashed && k.held() > 0)

	settings := c.Settings
	settings.Hashed = false // it is not in the metadata, and changes no decision
	if all := k.world.keySettings; c.Revision < k.revision || c.Revision >= uint64(len(all)) || settings != all[c.Revision] {
		return fmt.Errorf("key settings %+v of revision %d follow those of index %d", c.Settings, c.Revision, k.revision)
	}
	if k.table.keys == nil {
		k.table.keys = keyrules.NewState()
	}
	wasLearning := k.table.keys.Learning()
	k.table.keys.Apply(c)
	before := k.settings
	k.settings, k.revision = settings, c.Revision
	switch {
	case c.Floor < k.floor && c.Learned != nil:
		return k.learn(at, c)
	case wasLearning && !c.Learning && c.Floor == k.floor && c.Settings.SameSource(before):
		return k.checkLearningEnd()
	case !c.Settings.SameSource(before), c.Learning && c.Floor > k.floor && k.held() == 0:
		k.learningTerm = at.term
		if c.Floor != k.ledger.high {
			return fmt.Errorf("key floor is %d after a change of dedup.by or dedup.header, want %d", c.Floor, k.ledger.high)
		}
		return k.raiseFloor(c.Floor, 0, keysOfOldSource)
	case c.Floor > k.floor && k.held()+maxRecords <= c.Settings.KeysMax:
		return fmt.Errorf("keys are evicted at %d of %d", k.held(), c.Settings.KeysMax)
	}
	return k.raiseFloor(c.Floor, c.Settings.WindowMin, keysEvicted)
}

// commit decides on a send that the log has at a position, with the records in logged.
func (k *keyModel) commit(s *keyedSend, at position, logged []int32) (*verdict, error) {
	v, clock := k.decide(s, at, logged), k.table.Clock()
	switch {
	case s.verdict != nil:
		return nil, fmt.Errorf("send %d is already in entry %d", s.number, s.verdict.index)
	case v.rejects(s):
		return nil, fmt.Errorf("send %d is accepted, want a rejection: %+v", s.number, *v)
	case s.lacksConflict(v):
		return nil, fmt.Errorf("send %d is committed before the dead letters of its records %v", s.number, v.conflicts)
	case len(v.added) > 0 && k.held()+int64(len(v.added)) > at.settings.KeysMax:
		return nil, fmt.Errorf("send %d adds %d keys to %d, above the limit of %d", s.number, len(v.added), k.held(), at.settings.KeysMax)
	case k.held() > 0 && clock-k.keys[k.live].clock >= (at.settings.Window+2*time.Minute).Milliseconds():
		return nil, fmt.Errorf("key of log time %d counts at %d with a window of %v", k.keys[k.live].clock, clock, at.settings.Window)
	}
	s.verdict = v
	k.world.countVerdict(s, v)
	return v, nil
}

func (k *keyModel) applyBatch(at position, data, frame []byte) error {
	h, err := batch.CheckCompacted(data)
	if err != nil {
		return err
	}
	s := k.sendOf(data, h)
	var stored []int32
	for r, err := range kafkarecord.All(data[batch.HeaderSize:], h) {
		if err != nil {
			return err
		}
		delta := int32(r.Offset - h.BaseOffset)
		stored = append(stored, delta)
		if int(h.LastOffsetDelta) != len(s.messages)-1 || !bytes.Equal(r.Encoded, s.appendRecord(nil, delta)) {
			return fmt.Errorf("record at offset %d differs from that of send %d", r.Offset, s.number)
		}
	}
	for _, delta := range stored {
		k.records = append(k.records, storedRecord{offset: h.BaseOffset + batch.Offset(delta), message: s.messages[delta], sent: s.sent})
	}

	v, err := k.commit(s, at, stored)
	switch {
	case err != nil:
		return err
	case !slices.Equal(stored, v.stored):
		return fmt.Errorf("send %d is stored with the records %v, want %+v", s.number, stored, *v)
	case frame == nil && (len(v.added) > 0 || h.HasGaps()):
		return fmt.Errorf("send %d has no keys frame, want %+v", s.number, *v)
	case frame == nil:
		return k.checkCounts(s, v, keyrules.Counts{})
	}
	return k.addKeys(s, h, frame)
}

// addKeys adds the keys of a stored batch, which its frame must list.
func (k *keyModel) addKeys(s *keyedSend, h batch.Header, payload []byte) error {
	frame, err := keyrules.ParseKeys(payload)
	rows := frame.AppendRows(nil)
	listed := slices.EqualFunc(rows, s.verdict.added, func(row keyindex.Row, delta int32) bool { return row.Offset == h.BaseOffset+batch.Offset(delta) })
	if err != nil || !listed || !frame.Belongs(h) {
		return errors.Join(fmt.Errorf("keys frame of send %d has the rows %v, want %+v", s.number, rows, *s.verdict), err)
	}
	for _, row := range rows {
		m := s.messages[row.Offset-h.BaseOffset]
		key := &storedKey{
			Row: row, message: m, sent: s.sent, clock: k.table.Clock(),
			raw: m.idempotencyKey(k.settings), partition: k.partition, at: s.verdict.position, removed: math.MaxInt,
		}
		if err := k.checkAdded(s, key); err != nil {
			return err
		}
		text := keyText(k.settings, key.raw)
		k.keys, k.byText[text] = append(k.keys, key), append(k.byText[text], key)
	}
	k.table.keys.Count(frame.Counts)
	k.table.keys.AddKeys(k.table.Clock(), len(rows), h.NextOffset())
	return k.checkCounts(s, s.verdict, frame.Counts)
}

// checkCounts compares the counts in a send's frame with its verdict. Snapshots and checksums then
// show whether the replicas have their sum.
func (k *keyModel) checkCounts(s *keyedSend, v *verdict, got keyrules.Counts) error {
	w := k.world
	if got == (keyrules.Counts{}) && (!v.settings.Enabled() || s.sent < w.swarm.CountFrom*time.Duration(len(w.nodes))) {
		return nil
	}
	conflicts := min(max(got.Conflicting, int64(len(v.conflicts))), int64(v.maybeConflicts))
	want := keyrules.Counts{
		Stored: int64(len(v.added)), Unchecked: int64(len(v.stored) - len(v.added)),
		Duplicate: int64(len(s.messages)-len(v.stored)) - conflicts, Conflicting: conflicts,
	}
	if got != want {
		return fmt.Errorf("send %d is counted as %+v, want %+v", s.number, got, want)
	}
	w.countIf(uncheckedCounted, got.Unchecked > 0 && got.Stored == 0)
	return nil
}

func (k *keyModel) applyDuplicates(at position, payload []byte) error {
	frame, err := keyrules.ParseDuplicates(payload)
	if err != nil {
		return err
	}
	if d := k.table.Decide(frame.Identity); d.Outcome != dedupe.Append || !frame.Fits(at.next) {
		return fmt.Errorf("duplicates frame %+v at offset %d has the decision %v %v", frame, at.next, d.Outcome, d.Reason)
	}
	k.table.keys.Count(frame.Counts)
	k.table.RecordDuplicates(frame.Identity, at.next, frame.Response)
	if frame.Identity.ID < 0 {
		k.anonymous = append(k.anonymous, &anonymousFrame{position: at, response: frame.Response, counts: frame.Counts})
		return nil
	}
	s := k.byIdentity[frame.Identity]
	if s == nil {
		return fmt.Errorf("duplicates frame %+v was never sent", frame)
	}
	v, err := k.commit(s, at, nil)
	if err != nil {
		return err
	}
	if !v.dropped() || v.response != frame.Response {
		return fmt.Errorf("send %d is dropped with the response %d, want %+v", s.number, frame.Response, *v)
	}
	return k.checkCounts(s, v, frame.Counts)
}

// claimAnonymous finds the duplicates frame of an acknowledged send without a producer ID: the first
// since it was sent that has its response and no other owner.
func (k *keyModel) claimAnonymous(s *keyedSend, response batch.Offset) {
	for _, frame := range k.anonymous {
		if frame.claimed || frame.index <= s.after || frame.response != response {
			continue
		}
		v := k.decide(s, frame.position, nil)
		if v.dropped() && !v.rejects(s) && !s.lacksConflict(v) && v.response == response && k.checkCounts(s, v, frame.counts) == nil {
			frame.claimed, s.verdict = true, v
			k.world.counts[anonymousDropped]++
			return
		}
	}
}

// everRejects reports whether any of the topic's settings reject a send, given all keys that were
// ever stored.
func (k *keyModel) everRejects(s *keyedSend) bool {
	return slices.ContainsFunc(k.world.keySettings, func(settings keyrules.Settings) bool {
		v := k.decide(s, position{settings: settings}, nil)
		for i, m := range s.messages {
			text := keyText(settings, m.idempotencyKey(settings))
			keys := k.byText[text]
			if settings.Partitions > 0 {
				keys = append(k.elsewhere(text, s.step, math.MaxInt), keys...)
			}
			for _, key := range keys {
				v.compare(int32(i), m, []*message{key.message})
			}
		}
		return v.rejects(s)
	})
}
