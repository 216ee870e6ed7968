package cmdutil

import (
	"strings"
	"testing"
	"time"
)

func TestTableAlignsByDisplayWidth(t *testing.T) {
	long := strings.Repeat("x", columnMax+1)
	rows := NewTable("NAME", "N")
	for i, name := range []string{"日本語", "e\u0301", "a\xffb", "a\tb", long} {
		rows.Add(name, i)
	}
	var out strings.Builder
	want := "NAME      N\n日本語    0\ne\u0301         1\n" + `"a\xffb"  2` + "\n" + `"a\tb"    3` + "\n" + long + "  4\n"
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
