package keyindex

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

var seeds = flag.Int("seeds", testsize.Pick(10, 40), "number of seeds of the model test")

// model drives an index as a partition does, and compares it with a map.
type model struct {
	*fixture
	rng      *rand.Rand
	options  Options
	universe []Fingerprint

	log     []Row
	newest  map[Fingerprint]Row
	next    batch.Offset
	floor   batch.Offset
	base    batch.Offset // replay starts here
	pending []*pendingLookup
}

type pendingLookup struct {
	*Lookup
	fps      []Fingerprint
	searched bool
}

func TestIndexMatchesAMap(t *testing.T) {
	for seed := range *seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(uint64(seed), 0))
			m := &model{rng: rng, newest: map[Fingerprint]Row{}}
			m.options = Options{MemtableRows: 1 + rng.IntN(8), RunRows: 8 << rng.IntN(6), TagBits: []int{2, 2, 9, 16}[rng.IntN(4)]}
			m.fixture = newFixture(t, NewBudget([]int64{0, 300, 2000, unlimited}[seed%4]), m.options)
			m.universe = similarKeys(rng, 20+rng.IntN(600))
			for range 600 {
				m.step()
			}
			m.finish()
		})
	}
}

// similarKeys returns fingerprints of which many differ in one bit only, and the lowest and the highest.
func similarKeys(rng *rand.Rand, n int) []Fingerprint {
	fps := []Fingerprint{{}, Fingerprint(slices.Repeat([]byte{0xff}, 16))}
	for len(fps) < n {
		fp := key(rng.Int())
		if rng.IntN(3) == 0 {
			fp = fps[rng.IntN(len(fps))]
			fp[rng.IntN(16)] ^= 1 << rng.IntN(8)
		}
		fps = append(fps, fp)
	}
	return fps
}

func (m *model) step() {
	switch n := m.rng.IntN(100); {
	case n < 12:
		// The loop and flushes go on during a merge.
		check(m.t, m.Merge(func() error {
			m.stepBesideMerge()
			return nil
		}))
	case n < 13:
		m.restart(false)
	case n < 14:
		m.restart(true)
	default:
		m.stepBesideMerge()
	}
}

func (m *model) stepBesideMerge() {
	switch n := m.rng.IntN(100); {
	case n < 25:
		m.add()
	case n < 45:
		if m.FlushDue() {
			check(m.t, m.Flush())
		}
	case n < 48:
		check(m.t, m.Seal(m.next)())
		m.base = m.next
	case n < 51:
		m.floor += batch.Offset(m.rng.Int64N(int64(m.next-m.floor)/int64(1+m.rng.IntN(4)) + 1))
		m.SetFloor(m.floor)
	case n < 53:
		m.DropTags()
	case n < 65 && len(m.pending) < 3:
		p := &pendingLookup{Lookup: m.NewLookup()}
		for range m.rng.IntN(50) {
			p.fps = append(p.fps, m.universe[m.rng.IntN(len(m.universe))])
		}
		m.pending = append(m.pending, p)
	case len(m.pending) > 0:
		m.advanceLookup(m.rng.IntN(len(m.pending)))
	}
}

func (m *model) add() {
	var rows []Row
	for range m.rng.IntN(12) {
		row := Row{Fingerprint: m.universe[m.rng.IntN(len(m.universe))], Offset: m.next, Checksum: m.rng.Uint32()}
		m.next++
		// A partition adds only new keys, but may hold a key twice after accept-loss.
		if old, ok := m.newest[row.Fingerprint]; !ok || old.Offset < m.floor || m.rng.IntN(8) == 0 {
			rows, m.newest[row.Fingerprint] = append(rows, row), row
		}
	}
	m.log = append(m.log, rows...)
	m.Add(rows)
}

func (m *model) advanceLookup(i int) {
	p := m.pending[i]
	if !p.searched {
		if p.searched = true; m.rng.IntN(2) == 0 || !p.TryInMemory(p.fps) {
			check(m.t, p.Run(p.fps))
		}
		return
	}
	for k, fp := range p.fps {
		want, held := m.newest[fp]
		if held = held && want.Offset >= m.floor; !held {
			want = Row{}
		}
		if got, ok := p.Find(k, fp); got != want || ok != held {
			m.t.Fatalf("Find(%x) = %v, %v; want %v, %v with floor %d", fp, got, ok, want, held, m.floor)
		}
	}
	if m.rng.IntN(2) == 0 {
		p.Close()
		m.pending = slices.Delete(m.pending, i, i+1)
	}
}

// restart cuts the power, may give up the end of the log, and replays it from the base.
func (m *model) restart(cut bool) {
	disk, budget := m.disk.CrashClone(50, m.rng), m.budget
	m.Close()
	wantNoMemory(m.t, budget)
	m.pending = nil
	m.fixture = openFixture(m.t, disk, budget, m.options)
	if cut {
		m.Close()()
		m.cut()
		m.Index = Open(m.store.Keys(), budget, m.options)
	}
	m.SetFloor(m.floor)
	m.Add(slices.DeleteFunc(slices.Clone(m.log), func(r Row) bool { return r.Offset < m.base }))
}

// cut gives up the end of the log, but no row that has replaced another one above the key floor.
func (m *model) cut() {
	end := m.floor + batch.Offset(m.rng.Int64N(int64(m.next-m.floor)+1))
	clear(m.newest)
	for _, row := range m.log {
		if old, ok := m.newest[row.Fingerprint]; ok && old.Offset >= m.floor {
			end = max(end, row.Offset+1)
		}
		m.newest[row.Fingerprint] = row
	}
	check(m.t, Cut(m.store.Keys(), end))
	m.log = slices.DeleteFunc(m.log, func(r Row) bool { return r.Offset >= end })
	m.next, m.base = end, min(m.base, end)
	clear(m.newest)
	for _, row := range m.log {
		m.newest[row.Fingerprint] = row
	}
}

func (m *model) finish() {
	m.pending = append(m.pending, &pendingLookup{Lookup: m.NewLookup(), fps: m.universe})
	for len(m.pending) > 0 {
		m.advanceLookup(0)
	}
	check(m.t, m.settle())
	check(m.t, m.verify(nil))
	m.wantOnlyListed()
	m.SetFloor(m.next)
	check(m.t, m.Seal(m.next)())
	check(m.t, m.settle())
	if sizes := m.runSizes(); len(sizes) > 0 {
		m.t.Fatalf("runs of %v rows remain after all keys have expired", sizes)
	}
	m.wantOnlyListed()
	wantNoMemory(m.t, m.budget)
}
