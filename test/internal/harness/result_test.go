//go:build integration

package harness

import (
	"fmt"
	"testing"

	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

func TestWithPrefixCopiesExamples(t *testing.T) {
	v := history.Result{Lost: 2,
		Examples: []history.Example{{Kind: history.Lost, Detail: "a"}, {Kind: history.Lost, Detail: "b"}}}
	got := WithPrefix(v, "t/0")
	if want := "[t/0: lost: a t/0: lost: b]"; got.Lost != 2 || fmt.Sprint(got.Examples) != want {
		t.Errorf("WithPrefix = %+v, want %+v", got, want)
	}
	if v.Examples[0].String() != "lost: a" {
		t.Errorf("WithPrefix modified its argument: %+v", v)
	}
}

func TestPlusAddsEveryCount(t *testing.T) {
	a := history.Result{Sends: 1, Records: 1, Unknown: 1, Lost: 1, Duplicate: 1, Phantom: 1, WrongOffset: 1, Reordered: 1,
		Divergent: 1, Gap: 1, Torn: 1, Contradicted: 1, Stale: 1,
		Examples: []history.Example{{Detail: "a"}}}
	want := history.Result{Sends: 2, Records: 2, Unknown: 2, Lost: 2, Duplicate: 2, Phantom: 2, WrongOffset: 2, Reordered: 2,
		Divergent: 2, Gap: 2, Torn: 2, Contradicted: 2, Stale: 2,
		Examples: []history.Example{{Detail: "a"}, {Detail: "a"}}}
	if got := Plus(a, a); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
