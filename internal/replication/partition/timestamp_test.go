package partition

import (
	"errors"
	"math"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

func TestTimestampOutsideLimitsIsRejected(t *testing.T) {
	const wall = 1_000_000
	for _, c := range []struct {
		before, after, oldest, newest int64
		fits                          bool
	}{
		{10, 5, wall - 10, wall + 5, true},
		{10, 5, wall - 11, wall, false},
		{10, 5, wall, wall + 6, false},
		{0, 0, wall, wall, true},
		{0, 0, wall - 1, wall, false},
		{0, 0, wall, wall + 1, false},
		{0, 0, math.MaxInt64, -1, true}, // no record has a timestamp
		{math.MaxInt64, math.MaxInt64, -1 << 62, math.MaxInt64, true},
		{math.MaxInt64, 0, 0, math.MinInt64, true},
	} {
		settings := Settings{MaxMessageBytes: 1, TimestampBeforeMax: c.before, TimestampAfterMax: c.after}
		s := Submission{Header: batch.Header{Size: 1, MaxTimestamp: c.newest}, MinTimestamp: c.oldest}
		if err := settings.validate(&s, time.UnixMilli(wall), false); (err == nil) != c.fits || err != nil && !errors.Is(err, ErrTimestamp) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
