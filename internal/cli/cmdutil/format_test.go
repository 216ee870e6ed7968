package cmdutil

import (
	"strings"
	"testing"
	"time"
)

func TestTableEscapesAndAlignsCells(t *testing.T) {
	long := strings.Repeat("x", columnMax+1)
	rows := NewTable("NAME", "N")
	for i, name := range []string{"é", "a\xffb", "a\tb", "a\f\n", long} {
		rows.Add(name, i)
	}
	var out strings.Builder
	want := `NAME      N
é         0
"a\xffb"  1
"a\tb"    2
"a\f\n"   3
` + long + "  4\n"
	if err := rows.Print(&out); err != nil || out.String() != want {
		t.Errorf("table:\n%swant:\n%serror: %v", &out, want, err)
	}
}

func TestFormatProgress(t *testing.T) {
	for _, c := range []struct {
		done, total int64
		want        string
	}{
		{0, 0, ""}, {5, 0, ""}, {0, 5, ""}, {1, 4, ", 25 %, 30 s left"}, {999, 1000, ", 99 %, 0 s left"}, {4, 4, ", 100 %, 0 s left"}, {5, 4, ", 100 %, 0 s left"},
	} {
		if got := FormatProgress(c.done, c.total, 10*time.Second); got != c.want {
			t.Errorf("FormatProgress(%d, %d) = %q, want %q", c.done, c.total, got, c.want)
		}
	}
}
