package keymodel

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

func TestScanOfAllUpdatesPasses(t *testing.T) {
	var m Model
	var s Scan
	rng := rand.New(rand.NewPCG(1, 1))
	for range 20 {
		u := m.Next(rng, 7, 5, 10, time.UnixMilli(1))
		batch.SetOffsetAndTerm(u.Bytes, u.Base, 1)
		if m.Acknowledge(u, u.Base+1) == nil || m.Acknowledge(u, u.Base) != nil || s.Add(u.Bytes) != nil || s.Add(u.Bytes) == nil {
			t.Fatalf("batch at offset %d: a wrong offset or a repeat passes, or the batch fails", u.Base)
		}
	}
	if _, err := m.Check(&s); err != nil || s.Next != m.End() || s.Removed() != 0 {
		t.Errorf("scan to %d of %d lacks %d records: %v", s.Next, m.End(), s.Removed(), err)
	}
}

func TestCheckFindsWrongState(t *testing.T) {
	sent := []entry{{0, "a", "v0"}, {1, "b", "v1"}, {2, "a", ""}, {3, "b", "v3"}}
	for want, s := range map[string]Scan{
		"":                     {4, sent[3:]},
		"was not sent":         {4, []entry{{3, "b", "v1"}}},
		"newest record":        {4, sent[1:3]},
		"but not the deleted ": {3, sent[:1]},
	} {
		expired, err := (&Model{sent: sent}).Check(&s)
		if want == "" && (err != nil || expired != 1) || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("Check(%+v) = %d, %v, want %q", s, expired, err, want)
		}
	}
}
