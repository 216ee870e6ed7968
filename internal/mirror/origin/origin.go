// Package origin tells the destination's own ACLs, quotas and group configs from those that the source
// may have revoked.
//
// Neither cluster says where such an item came from. A running copier knows, because it sees the item
// appear on the destination alone. So each checkpoint has a List of those items. A planned promotion, or
// a copier that starts, doubts every other item that only the destination has.
//
// Without a List, this is the first copy, and all that the destination has is its own. That does not
// hold on the way back to a cluster whose standby the source was. The source then got that cluster's
// items, so those that it lacks were revoked.
package origin

import (
	"crypto/sha256"
	"encoding/base64"
	"slices"
	"strings"
)

const (
	// itemsMax limits a List, because every partition's checkpoint repeats it.
	itemsMax = 200
	// hashBytes makes a revoked item pass for one of itemsMax own ones in one of 80,000 cases.
	hashBytes = 3
	hashChars = hashBytes * 4 / 3
)

// List has a short hash of each item, in base64 and in ascending order.
type List = string

func hashOf(item string) string {
	sum := sha256.Sum256([]byte(item))
	return base64.RawURLEncoding.EncodeToString(sum[:hashBytes])
}

// History is what is known of the time before a comparison.
type History struct {
	// Lists are those of the stored checkpoints.
	Lists []List
	// WayBack means that the source was the destination's standby. It counts only without Lists.
	WayBack bool
	// Unreadable means that the checkpoints could not be read.
	Unreadable bool
	// Observer means that the caller is no copier, and so trusts only what the copiers have stored.
	Observer bool
}

func (h History) own() map[string]bool {
	own := make(map[string]bool)
	for _, list := range h.Lists {
		for ; len(list) >= hashChars; list = list[hashChars:] {
			own[list[:hashChars]] = true
		}
	}
	return own
}

// Tracker follows the items of one kind through the comparisons of a process. The zero value is ready.
type Tracker struct {
	doubted map[string]bool // nil before the first Update
	own     []string        // the hashes of the other extra items
}

// Update is given the items that only the destination has, and returns those that the source may have
// revoked. The value of an item is true if the caller has seen it on the source.
func (t *Tracker) Update(h History, extra map[string]bool) (doubted map[string]bool) {
	watching := t.doubted != nil && !h.Observer
	if !watching && h.Unreadable {
		return nil
	}

	stored := h.own()
	doubted = make(map[string]bool)
	t.own = nil
	for item, seen := range extra {
		hash := hashOf(item)
		suspect := t.doubted[item]
		if !watching {
			suspect = len(h.Lists) > 0 || h.WayBack
		}

		// Another copier may have watched the item appear.
		if seen || suspect && !stored[hash] {
			doubted[item] = true
		} else {
			t.own = append(t.own, hash)
		}
	}

	t.doubted = doubted
	return doubted
}

// Next returns the List for a checkpoint that had the given one, or nil. It is nil if the destination has
// too many items of its own.
func (t *Tracker) Next(stored *List) *List {
	switch {
	case t.doubted == nil:
		return stored
	case len(t.own) > itemsMax:
		return nil
	}
	return new(strings.Join(slices.Sorted(slices.Values(t.own)), ""))
}
