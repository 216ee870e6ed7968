package server

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/security"
)

func TestDisclosuresAreLimitedForEachPrincipal(t *testing.T) {
	var d disclosures
	start := time.Unix(1e9, 0)
	for i, step := range []struct {
		at              time.Duration
		principal       security.Principal
		want, available int
	}{
		{0, "User:a", 0, 10},
		{0, "User:a", 3, 10},
		{0, "User:a", 20_000, 7},
		{time.Second, "User:a", 1, 0},
		{time.Second, "User:b", 1, 10},
		{59 * time.Second, "User:a", 1, 0},
		{2 * time.Minute, "User:a", 1, 2},
		{time.Hour, "User:a", 0, 10},
	} {
		if got := d.take(step.principal, step.want, start.Add(step.at)); got != step.available {
			t.Errorf("step %d: %d available, want %d", i, got, step.available)
		}
	}
	if len(d.restored) > 0 {
		t.Errorf("idle principals are kept: %v", d.restored)
	}
}
