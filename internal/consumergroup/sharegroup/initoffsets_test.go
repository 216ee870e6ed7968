package sharegroup

import (
	"cmp"
	"testing"
)

func (s *shard) initOffset(topic string, index int32, start int64) error {
	rows, err := s.InitOffsets(s.now, "g", s.commitOf(topic, index, start))
	return cmp.Or(append(rows, err)...)
}

func TestInitOffsetsMovesNoPosition(t *testing.T) {
	s := newShard(t)
	s.wantErr(s.initOffset("t", 0, 3), nil)
	first := s.stored("t", 0)

	// A member gets its position between two requests.
	s.want(s.beat("a", JoinEpoch, "t"), "2 partitions of t")
	joined := s.must(s.join("t", 1, 5))
	for range 2 {
		s.wantErr(s.initOffset("t", 0, 0), nil)
		s.wantErr(s.initOffset("t", 1, 0), nil)
		s.wantErr(s.initOffset("u", 0, 7), nil)
		s.beat("a", LeaveEpoch)
		s.failOver()
	}
	if a, b, c := s.stored("t", 0), s.stored("t", 1), s.stored("u", 0); first.Start != 3 || a != first || b != joined || c.Start != 7 {
		t.Errorf("positions = %+v, %+v and %+v, want %+v at 3, %+v and offset 7", a, b, c, first, joined)
	}

	s.growTopic("t")
	s.wantErr(s.initOffset("t", 2, 9), nil)
	if added := s.stored("t", 2); !added.Exists() || added.Start != 0 {
		t.Errorf("position in an added partition = %+v, want offset 0", added)
	}
	s.wantErr(s.initOffset("t", 3, 0), ErrUnknownTopic)
}
