package lostrange

import "testing"

func TestRangeArithmetic(t *testing.T) {
	lost := Of(10, 20)
	for name, c := range map[string]struct{ got, want Range }{
		"no offsets":           {Of(20, 20), Range{}},
		"hull with nothing":    {lost.Hull(Range{}), lost},
		"hull of nothing":      {Range{}.Hull(lost), lost},
		"hull of two":          {Of(30, 40).Hull(lost), Range{10, 40}},
		"deletion before":      {lost.From(10), lost},
		"deletion inside":      {lost.From(15), Range{15, 20}},
		"deletion of all":      {lost.From(20), Range{}},
		"overlap":              {lost.Within(Of(15, 30)), Range{15, 20}},
		"overlap with nothing": {lost.Within(Range{}), Range{}},
		"log that ends inside": {lost.Below(15), Range{10, 15}},
		"log that ends before": {lost.Below(5), Range{}},
	} {
		if c.got != c.want {
			t.Errorf("%s: range = %v, want %v", name, c.got, c.want)
		}
	}

	none, head, hole := Range{}.DeletedBelow(20), lost.DeletedBelow(20), lost.DeletedBelow(5)
	if none != 20 || head != 10 || hole != 5 {
		t.Errorf("DeletedBelow = %d, %d and %d, want 20, 10 and 5", none, head, hole)
	}
}

func TestParseAcceptsOnlyWhatAppendToWrites(t *testing.T) {
	for _, want := range []Range{{}, {0, 1}, {7, 1 << 40}} {
		if got, err := Parse(want.AppendTo(nil)); got != want || err != nil {
			t.Errorf("Parse = %v, %v, want %v", got, err, want)
		}
	}

	for _, b := range [][]byte{{1}, make([]byte, Bytes), Range{-1, 1}.AppendTo(nil), Range{2, 1}.AppendTo(nil), Range{1, 2}.AppendTo([]byte{0})} {
		if got, err := Parse(b); err == nil {
			t.Errorf("Parse(%x) = %v, want an error", b, got)
		}
	}
}
