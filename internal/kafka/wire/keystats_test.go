package wire

import (
	"reflect"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestKeyStatsTellAbsentTotalsFromZero(t *testing.T) {
	for _, totals := range []*KeyTotals{nil, {}, {5, 6, 7, 8}} {
		want := KeyStats{Held: 1, Window: 2 * time.Second, Duplicates: 3, Conflicts: 4, Totals: totals}
		var p kmsg.ListOffsetsResponseTopicPartition
		SetKeyStats(&p, want)
		if got := KeyStatsOf(&p); !reflect.DeepEqual(got, &want) {
			t.Errorf("stats = %+v, want %+v", got, want)
		}
		b, _ := findTag(&p.UnknownTags, keyStatsTag)
		p.UnknownTags.Set(keyStatsTag, b[:32])
		if got := KeyStatsOf(&p); got != nil {
			t.Errorf("truncated stats = %+v, want nil", got)
		}
	}
}
