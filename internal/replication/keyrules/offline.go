package keyrules

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// AppendFrameRows appends the rows of a keys frame's payload to dst, unless the frame is invalid or
// was not written for the batch with header h. It is the raftlog.KeyRows of repairs and restores.
func AppendFrameRows(dst []keyindex.Row, payload []byte, h batch.Header) []keyindex.Row {
	if f, err := ParseKeys(payload); err == nil && f.Belongs(h) {
		return f.AppendRows(dst)
	}
	return dst
}

// Rewind returns a state for the earlier offset start, to which a replay of the log from there adds the
// newest replayed keys of s again. It has the settings and the secret of s.
func (s *State) Rewind(start batch.Offset, replayed int64) *State {
	if s == nil {
		return nil
	}
	earlier, c := &State{removed: s.removed}, s.last
	c.Floor = min(c.Floor, start)
	earlier.Apply(c)
	for i := 0; earlier.held < s.held-replayed && max(earlier.open.end, c.Floor) < start; i++ {
		if earlier.held > 0 {
			earlier.closed = append(earlier.closed, earlier.open)
		}
		sp := s.span(i)
		earlier.open = span{clock: sp.clock, end: min(sp.end, start), keys: min(sp.keys, s.held-replayed-earlier.held)}
		earlier.held += earlier.open.keys
	}
	return earlier
}
