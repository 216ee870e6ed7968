package keyindex

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// learningModel drives an index as a mirror does, whose key floor rises and falls.
type learningModel struct {
	*fixture
	rng     *rand.Rand
	options Options

	rows        map[batch.Offset]Row // those that count
	floor, next batch.Offset
	// replay has the calls since the last snapshot, and the key floor of that snapshot first.
	replay  []func(*Index)
	pending []*pendingLookup
}

const learningKeys = 60

// The rows below the key floor are always replaced by others, so one that comes back is noticed.
func TestPrependedRowsReplaceOlderOnesAcrossCrashes(t *testing.T) {
	for seed := range *seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(uint64(seed), 1))
			m := &learningModel{rng: rng, rows: map[batch.Offset]Row{}}
			m.options = Options{MemtableRows: 1 + rng.IntN(8), RunRows: 8 << rng.IntN(6), TagBits: 2}
			m.fixture = newFixture(t, NewBudget([]int64{0, 2000, unlimited}[seed%3]), m.options)
			for range 500 {
				m.step()
			}

			for _, p := range m.pending {
				p.Close()
			}
			check(t, m.settle())
			check(t, m.verify(nil))
			m.wantOnlyListed()
			m.Close()
			wantNoMemory(t, m.budget)
		})
	}
}

func (m *learningModel) step() {
	switch n := m.rng.IntN(100); {
	case n < 10:
		check(m.t, m.Merge(func() error {
			m.stepOnLoop()
			return nil
		}))
	case n < 22:
		check(m.t, m.Flush())
	case n < 25:
		check(m.t, m.Seal(m.next)())
		floor := m.floor
		m.replay = []func(*Index){func(x *Index) { x.SetFloor(floor) }}
	case n < 30:
		m.crashDuringFlush()
	default:
		m.stepOnLoop()
	}
}

func (m *learningModel) apply(call func(*Index)) {
	m.replay = append(m.replay, call)
	call(m.Index)
}

func (m *learningModel) newRows(first, next batch.Offset) (rows []Row) {
	for offset := first; offset < next; offset++ {
		if m.rng.IntN(4) > 0 {
			m.rows[offset] = Row{Fingerprint: key(m.rng.IntN(learningKeys)), Offset: offset, Checksum: m.rng.Uint32()}
			rows = append(rows, m.rows[offset])
		}
	}
	return rows
}

func (m *learningModel) stepOnLoop() {
	switch n := m.rng.IntN(100); {
	case n < 25:
		first := m.next
		m.next += batch.Offset(m.rng.IntN(8))
		rows := m.newRows(first, m.next)
		m.apply(func(x *Index) { x.Add(rows) })
	case n < 33:
		floor := min(m.floor+batch.Offset(m.rng.IntN(60)), m.next)
		m.floor = floor
		maps.DeleteFunc(m.rows, func(offset batch.Offset, _ Row) bool { return offset < floor })
		m.apply(func(x *Index) { x.SetFloor(floor) })
	case n < 50 && m.floor > 0:
		first, next := max(m.floor-1-batch.Offset(m.rng.IntN(12)), 0), m.floor
		m.floor = first
		rows := m.newRows(first, next)
		m.apply(func(x *Index) { x.Prepend(first, next, rows) })
	case n < 65 && len(m.pending) < 3:
		m.pending = append(m.pending, &pendingLookup{Lookup: m.NewLookup(), fps: keyRange(0, learningKeys)})
	case len(m.pending) > 0:
		m.advanceLookup(m.pending[0])
	}
}

func (m *learningModel) advanceLookup(p *pendingLookup) {
	if !p.searched {
		p.searched = true
		check(m.t, p.Run(p.fps))
		return
	}

	newest := map[Fingerprint]Row{}
	for offset := m.floor; offset < m.next; offset++ {
		if row, ok := m.rows[offset]; ok {
			newest[row.Fingerprint] = row
		}
	}
	for i, fp := range p.fps {
		if got, _ := p.Find(i, fp); got != newest[fp] {
			m.t.Fatalf("Find(key %d) = %v, want %v with floor %d", i, got, newest[fp], m.floor)
		}
	}
	p.Close()
	m.pending = m.pending[1:]
}

// crashDuringFlush cuts the power at one of a flush's operations, and replays the log.
func (m *learningModel) crashDuringFlush() {
	var disk *memfs.FS
	errPower := errors.New("power cut")
	left := m.rng.IntN(40)
	m.inject = func(errfs.Op) error {
		if left--; left >= 0 {
			return nil
		}
		if disk == nil {
			disk = m.disk.CrashClone(50, m.rng)
		}
		return errPower
	}
	if err := m.Flush(); disk == nil {
		check(m.t, err)
		disk = m.disk.CrashClone(50, m.rng)
	}

	m.Close()
	wantNoMemory(m.t, m.budget)
	m.pending = nil
	m.fixture = openFixture(m.t, disk, m.budget, m.options)
	for _, call := range m.replay {
		call(m.Index)
		if m.rng.IntN(4) == 0 {
			check(m.t, m.settle())
		}
	}
}
