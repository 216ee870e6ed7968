package turns

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/sharedlimit"
)

// A caller that hangs up was not rejected.
func TestOnlyAWaitThatTimesOutIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reported []sharedlimit.Event
		q := New[string](5).Reporting(func(e sharedlimit.Event) { reported = append(reported, e) })
		for owner, amount := range map[string]int64{"large": 3, "small": 2} {
			if _, err := q.Take(t.Context(), owner, amount); err != nil {
				t.Fatal(err)
			}
		}

		hungUp, hangUp := context.WithCancel(t.Context())
		hangUp()
		late, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for _, ctx := range []context.Context{hungUp, late} {
			if _, err := q.Take(ctx, "third", 1); err == nil {
				t.Fatal("a turn was granted above the limit")
			}
		}

		want := []sharedlimit.Event{{Limit: sharedlimit.HTTPRequests, Claimant: "third", Holder: "large", Held: 3, Total: 5}}
		if !slices.Equal(reported, want) {
			t.Errorf("reported %+v, want %+v", reported, want)
		}
	})
}
