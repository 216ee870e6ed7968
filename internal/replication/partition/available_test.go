package partition

import (
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func TestAvailableReportsWhatIsLeftOut(t *testing.T) {
	s := openWith(t, memfs.New(), 1, func(*Settings) {})
	defer s.close()
	s.fill(7, 0, 2)
	s.roll()
	s.fill(7, 2, 1)
	s.accepted(batchOf(7, 0, 3, 2, make([]byte, 1000)))
	const size = batch.HeaderSize + 1000
	for _, x := range []struct {
		from     batch.Offset
		maxBytes int
		want     Availability
	}{
		{0, 0, Availability{Bytes: size, More: true, Sealed: true}},
		{1, 3 * size, Availability{Bytes: 3 * size, Sealed: true}},
		{2, 2*size - 1, Availability{Bytes: size, More: true}},
		{3, 1, Availability{Bytes: size}},
		{4, size, Availability{Bytes: size, Inside: true}},
		{5, size, Availability{}},
	} {
		if got, err := s.partition.Available(x.from, x.maxBytes); err != nil || got != x.want {
			t.Errorf("Available(%d, %d) = %+v, %v, want %+v", x.from, x.maxBytes, got, err, x.want)
		}
	}
}
