package adminclient

import (
	"math"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient/offsetspec"
)

func TestResetTargetIsClampedToLog(t *testing.T) {
	now := time.Now()
	committed := int64(15)
	for _, c := range []struct {
		to     string
		shift  int64
		want   int64
		within bool
	}{
		{"beginning", 0, 10, true}, {"earliest", 0, 10, true}, {"end", 0, 20, true}, {"latest", 0, 20, true},
		{"10", 0, 10, true}, {"20", 0, 20, true}, {"9", 0, 10, false}, {"21", 0, 20, false},
		{"-3", 0, 17, true}, {"-11", 0, 10, true}, {"s@-1h", 0, 17, true},
		{"", 5, 20, true}, {"", 6, 20, false}, {"", -5, 10, true}, {"", -6, 10, false},
		{"", math.MaxInt64, 20, false}, {"", math.MinInt64, 10, false},
	} {
		o := Reset{Shift: c.shift}
		if c.to != "" {
			var err error
			if o.To, err = offsetspec.ParseStart(c.to, now); err != nil {
				t.Fatal(err)
			}
		}
		if got, within := o.target(&committed, 10, 20, 17); got != c.want || within != c.within {
			t.Errorf("--to %q --shift %d: target = %d, %v, want %d, %v", c.to, c.shift, got, within, c.want, c.within)
		}
	}
	for _, text := range []string{"", "e@-1h", "middle", "+-1", "+1"} {
		if r, err := offsetspec.ParseStart(text, now); err == nil {
			t.Errorf("ParseStart(%q) = %+v, want an error", text, r)
		}
	}
}
