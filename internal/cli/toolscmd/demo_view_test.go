package toolscmd

import (
	"regexp"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/tools/demo"
)

func renderDemo(color bool) string {
	attempt := func(action demo.Action, row demo.Row) demo.Event {
		return demo.Event{Type: demo.TypeAttempt, Attempt: &demo.Attempt{Action: action, Offset: 3, Row: row}}
	}
	view, text := demoView{color: color}, ""
	for _, e := range []demo.Event{
		{Type: demo.TypeScene, Title: "Title", Text: "Text."},
		{Type: demo.TypeRequest, Text: "Not shown."},
		{Type: demo.TypeCluster, Cluster: &demo.Cluster{Log: []demo.Record{{Offset: 3, Duplicate: true}}}},
		attempt(demo.ActionAppended, demo.Row{
			Attempt: "2, retry", BatchCarries: "no pid or seq, 3 records", LeaderExpects: "anything",
			LeaderDoes: "appends at offsets 3-5, waits for node 3: timeout", LogAfter: "0-5",
		}),
		{Type: demo.TypeNote, Text: strings.Repeat("word ", 16) + "\a"},
		attempt(demo.ActionRejected, demo.Row{Attempt: "3", LeaderDoes: "rejects with OUT_OF_ORDER_SEQUENCE_NUMBER"}),
		{Type: demo.TypeResult, Text: "Result.", Result: &demo.Result{Copies: 1, GuaranteesHeld: true}},
		{Type: demo.TypeSummary, Text: "Summary."},
	} {
		text += view.render(e)
	}
	return text
}

func TestDemoViewWrapsAndEscapes(t *testing.T) {
	const want = `== Title
Text.

ATTEMPT  BATCH CARRIES    LEADER EXPECTS  LEADER DOES                  LOG AFTER
2, retry no pid or seq,   anything        appends at offsets 3-5,      0-5
         3 records                        waits for node 3: timeout
-- word word word word word word word word word word word word word word word
   word \a
3                                         rejects with
                                          OUT_OF_ORDER_SEQUENCE_NUMBER
=> Result.

Summary.
`
	if got := renderDemo(false); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}

func TestDemoViewColorKeepsTheLayout(t *testing.T) {
	colored := renderDemo(true)
	for _, want := range []string{"\x1b[31mappends at offsets 3-5,", "\x1b[33mrejects with", "\x1b[32m=> Result."} {
		if !strings.Contains(colored, want) {
			t.Errorf("no %q in %q", want, colored)
		}
	}
	if got, want := regexp.MustCompile(`\x1b\[\d+m`).ReplaceAllString(colored, ""), renderDemo(false); got != want {
		t.Errorf("without its colors:\n%s\nwant:\n%s", got, want)
	}
}
