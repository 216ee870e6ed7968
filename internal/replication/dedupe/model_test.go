package dedupe

import (
	"encoding/binary"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// model is an independent, naive implementation of the rules. It keeps every event and recomputes
// each result from the start. It shares only types with the package.
type model struct {
	floor  uint32 // initial floor
	old    bool   // starts with Rules1
	events []modelEvent
}

// modelEvent is a log entry. It is a batch unless clock, leaderStart, expire, everything or
// upgrade is set.
type modelEvent struct {
	identity    batch.Identity
	base        batch.Offset
	clock       *int64
	expire      []ExpiredProducer
	everything  bool
	upgrade     bool // to Rules2
	leaderStart *batch.Offset
	appendTime  int64
	response    *batch.Offset // of a dropped batch, whose base is the next offset
}

// modelState is the result of applying all events.
type modelState struct {
	clock       int64
	old         bool
	leaderStart batch.Offset
	floor       uint32
	watermarks  map[uint32]uint32
	known       map[batch.ProducerID][]modelBatch // every batch of the producer's current epoch
}

type modelBatch struct {
	modelEvent
	at        int64 // log time
	old       bool  // stored under Rules1
	covered   bool  // the producer counted as possibly expired
	newLeader bool  // the producer's first batch under a leader, but not its first
}

const sequences = int64(1) << 31

func (b modelBatch) lastOffset() batch.Offset {
	length := int64(b.identity.Last) - int64(b.identity.First)
	if length < 0 {
		length += sequences
	}
	return b.base + batch.Offset(length)
}

func modelNext(known []modelBatch) batch.Sequence {
	return batch.Sequence((int64(known[len(known)-1].identity.Last) + 1) % sequences)
}

func (m *model) state() modelState {
	s := modelState{clock: -1, old: m.old, floor: m.floor, watermarks: map[uint32]uint32{}, known: map[batch.ProducerID][]modelBatch{}}
	for _, e := range m.events {
		switch {
		case e.clock != nil:
			if *e.clock > s.clock {
				s.clock = *e.clock
			}
		case e.upgrade:
			s.old = false
		case e.leaderStart != nil:
			s.leaderStart = max(s.leaderStart, *e.leaderStart)
		case e.everything:
			s.floor, s.watermarks = 0xffffffff, map[uint32]uint32{}
		case e.expire != nil:
			for _, f := range e.expire {
				s.expire(f)
			}
		case e.identity.ID >= 0:
			known := s.known[e.identity.ID]
			if len(known) > 0 && known[0].identity.Epoch != e.identity.Epoch {
				known = nil
			}
			if s.old {
				e.appendTime = 0
			}
			if e.response != nil {
				e.base, e.appendTime = e.base-1, int64(*e.response)
			}
			s.known[e.identity.ID] = append(known, modelBatch{
				modelEvent: e, at: s.clock, old: s.old, covered: s.covered(e.identity.ID),
				newLeader: len(known) > 0 && known[len(known)-1].base < s.leaderStart,
			})
		}
	}
	return s
}

func (s *modelState) expire(f ExpiredProducer) {
	known := s.known[f.ID]
	if len(known) == 0 || known[0].identity.Epoch != f.Epoch || modelNext(known) != f.NextSequence {
		return
	}
	delete(s.known, f.ID)
	start, counter := uint32(f.ID/(1<<32)), uint32(f.ID%(1<<32))
	if start < s.floor {
		return
	}
	if old, ok := s.watermarks[start]; !ok || counter > old {
		s.watermarks[start] = counter
	}
	if len(s.watermarks) > 1024 {
		lowest := uint32(0xffffffff)
		for start := range s.watermarks {
			lowest = min(lowest, start)
		}
		delete(s.watermarks, lowest)
		s.floor = lowest + 1
	}
}

func (s *modelState) covered(id batch.ProducerID) bool {
	start, counter := uint32(id/(1<<32)), uint32(id%(1<<32))
	highest, ok := s.watermarks[start]
	return start < s.floor || ok && counter <= highest
}

func (s *modelState) decide(b batch.Identity) Decision {
	if b.ID < 0 {
		return Decision{Append, NoProducer, false, -1, -1, -1, -1, 0}
	}
	known := s.known[b.ID]
	if len(known) == 0 {
		switch {
		case b.First == 0:
			return Decision{Append, UnknownProducer, false, -1, -1, 0, -1, 0}
		case s.covered(b.ID):
			return Decision{Append, UnknownProducerMaybeExpired, false, -1, -1, 0, -1, 0}
		default:
			return Decision{OutOfOrder, UnknownProducerNotFromZero, false, -1, -1, 0, -1, 0}
		}
	}
	seen, next := known[0].identity.Epoch, modelNext(known)
	for _, k := range known[max(0, len(known)-5):] {
		if k.identity == b && k.response != nil {
			return Decision{Duplicate, InWindow, true, *k.response, k.base, next, seen, 0}
		}
		if k.identity == b {
			return Decision{Duplicate, InWindow, false, k.base, k.lastOffset(), next, seen, k.appendTime}
		}
	}
	if b.Epoch < seen {
		return Decision{Fenced, OldEpoch, false, -1, -1, -1, seen, 0}
	}
	if b.Epoch > seen {
		if b.First == 0 {
			return Decision{Append, NewEpoch, false, -1, -1, 0, seen, 0}
		}
		return Decision{OutOfOrder, EpochNotFromZero, false, -1, -1, 0, seen, 0}
	}
	if b.First == next {
		return Decision{Append, NextInSequence, false, -1, -1, next, seen, 0}
	}
	ahead := (int64(b.First) - int64(next) + sequences) % sequences
	if ahead < sequences/2 {
		return Decision{OutOfOrder, SequenceGap, false, -1, -1, next, seen, 0}
	}
	// Number the records so that the next one is 0.
	first := ahead - sequences
	last := first + modelRecords([]modelBatch{{modelEvent: modelEvent{identity: b}}}) - 1
	run, recent := modelRun(known)
	if first >= -run && last < -recent && last < -modelRecords(known[max(0, len(known)-5):]) {
		return Decision{Duplicate, BeforeLeaderChange, false, -1, -1, next, seen, 0}
	}
	return Decision{OutOfOrder, Stale, false, -1, -1, next, seen, 0}
}

func modelRecords(batches []modelBatch) (records int64) {
	for _, b := range batches {
		records += int64(b.lastOffset()-b.base) + 1
	}
	return records
}

// modelRun returns how many of a producer's records Rules2 can vouch for, and how many of those are
// not from before a leader change.
func modelRun(known []modelBatch) (run, recent int64) {
	upgraded := slices.IndexFunc(known, func(b modelBatch) bool { return !b.old })
	if upgraded < 0 {
		return 0, 0
	}
	run = modelRecords(known[max(0, upgraded-5):upgraded])
	if upgraded > 0 && !known[upgraded].covered {
		run = max(run, int64(known[upgraded].identity.First))
	}
	run += modelRecords(known[upgraded:])
	recent = run
	for i, b := range known {
		if b.newLeader {
			recent = modelRecords(known[i:])
		}
	}
	return run, recent
}

// bytes is an independent implementation of the canonical encoding.
func (s *modelState) bytes() []byte {
	var out []byte
	add := func(values ...any) {
		for _, v := range values {
			var err error
			if out, err = binary.Append(out, binary.BigEndian, v); err != nil {
				panic(err)
			}
		}
	}
	if s.old {
		add(uint16(1), s.clock)
	} else {
		add(uint16(2), s.clock, int64(s.leaderStart))
	}
	add(s.floor, uint32(len(s.watermarks)))
	for _, start := range sortedKeys(s.watermarks) {
		add(start, s.watermarks[start])
	}
	add(uint32(len(s.known)))
	for _, id := range sortedKeys(s.known) {
		known := s.known[id]
		add(int64(id), int16(known[0].identity.Epoch), int32(modelNext(known)), known[len(known)-1].at)
		window := known[max(0, len(known)-5):]
		add(uint8(len(window)))
		for _, b := range window {
			add(int32(b.identity.First), int32(b.identity.Last), int64(b.base))
		}
		if s.old {
			continue
		}
		run, recent := modelRun(known)
		timed := slices.ContainsFunc(window, func(b modelBatch) bool { return b.appendTime != 0 })
		var flags uint8
		if timed {
			flags = 1
		}
		for i, b := range window {
			if b.response != nil {
				flags += 2 << i
			}
		}
		add(uint32(min(run, sequences/2)), uint32(min(recent, sequences/2)), flags)
		for _, b := range window {
			if timed {
				add(b.appendTime)
			}
		}
	}
	return out
}

func sortedKeys[K ~uint32 | ~int64, V any](m map[K]V) []K {
	var keys []K
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}
