package origin

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

// wantDoubted updates a tracker with the words of extra. One that ends in ! was seen on the source.
func wantDoubted(t *testing.T, tracker *Tracker, h History, extra, want string) {
	t.Helper()
	items := make(map[string]bool)
	for word := range strings.FieldsSeq(extra) {
		item, seen := strings.CutSuffix(word, "!")
		items[item] = seen
	}

	if got := strings.Join(slices.Sorted(maps.Keys(tracker.Update(h, items))), " "); got != want {
		t.Errorf("doubted among %q = %q, want %q", extra, got, want)
	}
}

func TestOnlyWatchedItemsAreTheDestinationsOwn(t *testing.T) {
	var first, restarted, promotion Tracker
	wantDoubted(t, &first, History{}, "old", "")
	wantDoubted(t, &first, History{}, "old new last!", "last")

	h := History{Lists: []List{*first.Next(nil)}}
	wantDoubted(t, &restarted, h, "old new last revoked", "last revoked")

	h = History{Lists: []List{*restarted.Next(nil)}}
	wantDoubted(t, &restarted, h, "old revoked later", "revoked")

	h.Observer = true
	wantDoubted(t, &promotion, h, "old", "")
	wantDoubted(t, &promotion, h, "old revoked later", "later revoked")

	h.Lists = append(h.Lists, *restarted.Next(nil))
	wantDoubted(t, &promotion, h, "old revoked later", "revoked")
}

func TestEveryItemIsDoubtedOnTheWayBack(t *testing.T) {
	var tracker Tracker
	wantDoubted(t, &tracker, History{WayBack: true}, "a b", "a b")
	wantDoubted(t, &tracker, History{WayBack: true}, "b", "b")
	wantDoubted(t, &tracker, History{WayBack: true}, "a b", "b")
}

func TestUnreadableCheckpointsMakeNoItemTheDestinationsOwn(t *testing.T) {
	var tracker Tracker
	stored := new(List)
	wantDoubted(t, &tracker, History{Unreadable: true}, "revoked", "")
	if next := tracker.Next(stored); next != stored {
		t.Errorf("next list = %v, want the stored one", next)
	}
	wantDoubted(t, &tracker, History{Lists: []List{*stored}}, "revoked", "revoked")
}

func TestListIsOmittedAboveItsLimit(t *testing.T) {
	var tracker Tracker
	extra := make(map[string]bool)
	for i := range itemsMax + 1 {
		extra[fmt.Sprint(i)] = false
		tracker.Update(History{}, extra)
		if omitted := tracker.Next(new(List)) == nil; omitted != (i == itemsMax) {
			t.Fatalf("with %d items, omitted = %v", len(extra), omitted)
		}
	}
}
