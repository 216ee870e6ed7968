package recordio

import (
	"cmp"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// pageBytesMax limits the previews of a page.
const pageBytesMax = 1 << 20

// rank orders the records of a page. Producers set timestamps in any order, so time is the largest
// one of the partition so far, which keeps each partition in offset order.
type rank struct {
	time      int64
	partition int32
	offset    int64
}

func (a rank) compare(b rank) int {
	return cmp.Or(cmp.Compare(a.time, b.time), cmp.Compare(a.partition, b.partition), cmp.Compare(a.offset, b.offset))
}

type ranked struct {
	rank
	preview *Preview
}

// merger keeps the first records of several partitions that fit into a page. The records that it
// keeps of a partition always precede those that it drops.
type merger struct {
	limit int
	keys  wire.KeySource

	mu      sync.Mutex
	kept    []ranked // ascending
	bytes   int
	cutoff  *rank           // the lowest that was dropped
	times   map[int32]int64 // the latest rank.time of each partition
	dropped map[int32]int64 // the lowest offset of each partition that was kept at first
}

func newMerger(limit int, keys wire.KeySource) *merger {
	return &merger{limit: limit, keys: keys, times: make(map[int32]int64), dropped: make(map[int32]int64)}
}

// add is a visitor.
func (m *merger) add(s *span, e *entry) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := rank{max(m.times[s.partition], e.Timestamp), s.partition, int64(e.Offset)}
	if m.cutoff != nil && r.compare(*m.cutoff) >= 0 {
		return false
	}
	m.times[s.partition] = r.time
	p := newPreview(s.partition, e, m.keys)
	at, _ := slices.BinarySearchFunc(m.kept, r, ranked.compare)
	m.kept, m.bytes = slices.Insert(m.kept, at, ranked{r, p}), m.bytes+p.size()
	for len(m.kept) > m.limit || m.bytes > pageBytesMax {
		last := m.kept[len(m.kept)-1]
		m.kept, m.bytes = slices.Delete(m.kept, len(m.kept)-1, len(m.kept)), m.bytes-last.preview.size()
		m.cutoff, m.dropped[last.partition] = &last.rank, last.offset
	}
	return at < len(m.kept)
}

// next returns the offset after what the page has of a span.
func (m *merger) next(s *span) int64 {
	if offset, ok := m.dropped[s.partition]; ok {
		return offset
	}
	return s.next
}

func (m *merger) previews() []*Preview {
	previews := make([]*Preview, len(m.kept))
	for i := range m.kept {
		previews[i] = m.kept[i].preview
	}
	return previews
}
