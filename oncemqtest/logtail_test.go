package oncemqtest

import (
	"fmt"
	"strings"
	"testing"
)

func TestLogTailKeepsLatestLines(t *testing.T) {
	t.Parallel()
	const lineBytes, lines = 1 << 10, 100
	var log logTail
	for i := range lines {
		fmt.Fprintf(&log, "%-*d\n", lineBytes-1, i)
	}
	got := strings.Split(strings.TrimSpace(log.String()), "\n")
	if len(got) != 65 || got[0] != "(36 earlier lines omitted)" || got[64] != "99" {
		t.Errorf("got %d lines from %.30q to %.30q, want a note and the last 64", len(got), got[0], got[len(got)-1])
	}
}
