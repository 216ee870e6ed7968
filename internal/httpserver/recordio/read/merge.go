package read

import (
	"cmp"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/httpserver/recordio/render"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// rank orders the records of a page. Within a partition, time must not decrease with the offset.
type rank struct {
	time      int64
	partition int32
	offset    int64
}

func (a rank) compare(b rank) int {
	return cmp.Or(cmp.Compare(a.time, b.time), cmp.Compare(a.partition, b.partition), cmp.Compare(a.offset, b.offset))
}

// sized is a form of a record. Size returns the bytes for which it counts toward PageBytesMax.
type sized interface{ Size() int }

type ranked[T sized] struct {
	rank
	item T
}

// selection keeps the first records of several partitions that fit into a page. The records that it
// keeps of a partition always precede those that it drops.
type selection[T sized] struct {
	limit int

	mu      sync.Mutex
	kept    []ranked[T] // ascending
	bytes   int
	cutoff  *rank           // the lowest that was dropped
	times   map[int32]int64 // the latest rank.time of each partition
	dropped map[int32]int64 // the lowest offset of each partition that was kept at first
}

func newSelection[T sized](limit int) *selection[T] {
	return &selection[T]{limit: limit, times: make(map[int32]int64), dropped: make(map[int32]int64)}
}

// offer reports whether a record is kept for now. timeAfter returns its rank.time from that of its
// predecessor, which is 0 at first. build is called only if the record may be kept.
func (m *selection[T]) offer(s *recordclient.Span, e *recordclient.Entry, timeAfter func(int64) int64, build func() T) bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	r := rank{time: timeAfter(m.times[s.Partition]), partition: s.Partition, offset: int64(e.Offset)}
	if m.cutoff != nil && r.compare(*m.cutoff) >= 0 {
		return false
	}
	m.times[s.Partition] = r.time

	item := build()
	at, _ := slices.BinarySearchFunc(m.kept, r, ranked[T].compare)
	m.kept = slices.Insert(m.kept, at, ranked[T]{rank: r, item: item})
	m.bytes += item.Size()

	// One record stays whatever its size, or no page would get past it.
	for len(m.kept) > m.limit || m.bytes > render.PageBytesMax && len(m.kept) > 1 {
		last := m.kept[len(m.kept)-1]
		m.kept = slices.Delete(m.kept, len(m.kept)-1, len(m.kept))
		m.bytes -= last.item.Size()
		m.cutoff = &last.rank
		m.dropped[last.partition] = last.offset
	}
	return at < len(m.kept)
}

// next returns the offset after what the page has of a span.
func (m *selection[T]) next(s *recordclient.Span) int64 {
	if offset, ok := m.dropped[s.Partition]; ok {
		return offset
	}
	return s.Next
}

func (m *selection[T]) items() []T {
	items := make([]T, len(m.kept))
	for i := range m.kept {
		items[i] = m.kept[i].item
	}
	return items
}

// merger selects previews by timestamp.
type merger struct {
	*selection[*render.Preview]
	keys wire.KeySource
	// decoding keeps what Preview.DecodeWire needs.
	decoding bool
	topic    string
}

func newMerger(limit int, keys wire.KeySource) *merger {
	return &merger{selection: newSelection[*render.Preview](limit), keys: keys}
}

// add is a visitor. Producers set timestamps in any order, so a record ranks by the largest one of
// its partition so far.
func (m *merger) add(s *recordclient.Span, e *recordclient.Entry) bool {
	newest := func(previous int64) int64 { return max(previous, e.Timestamp) }
	return m.offer(s, e, newest, func() *render.Preview {
		p := render.NewPreview(s.Partition, e, m.keys)
		if m.decoding {
			p.KeepWire(m.topic, e)
		}
		return p
	})
}

func (m *merger) previews() []*render.Preview { return m.items() }
