//go:build integration

package api_test

import (
	"fmt"
	"strings"
	"testing"
)

// The record that holds an idempotency key is written as PARTITION@OFFSET, so "1@0" is in partition
// 1 at offset 0.

// The test waits for keylookup.Timeout in real time.
func TestKeysWhileANodeIsDown(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	t.Cleanup(c.close)
	c.recordTopic(t, "whole", [][]int32{{3, 1, 2}, {1, 2, 3}}, "dedup.by=header", "dedup.scope=topic")
	c.recordTopic(t, "half", [][]int32{{2}, {3}}, "dedup.by=header", "dedup.scope=topic")
	const body = `{"value":1,"partition":0}`
	c.wantStored(t, "whole", body, 0, false, keyHeader, "a")
	c.wantStored(t, "half", body, 0, false, keyHeader, "a")
	c.kill(t, 3)

	unknown := make(chan outcome, 1)
	go func() {
		unknown <- c.call(t.Context(), anonymous, "GET", "/v1/topics/half/idempotency-keys?key=b", nil, "")
	}()
	c.wantHolders(t, "whole", "a", "0@0")
	c.wantHolders(t, "whole", "b", "")
	c.wantOriginal(t, "whole", `{"value":1,"partition":1}`, "a", "0@0")

	// The copies need no other partition, even if they share a batch with new keys.
	var fresh, copies []chan outcome
	for i := range 4 {
		fresh = append(fresh, c.begin(t.Context(), anonymous, "half", body, fmt.Sprint(i)))
		copies = append(copies, c.begin(t.Context(), anonymous, "half", body, "a"))
	}
	if warnings := c.wantHolders(t, "half", "a", "0@0").Warnings; len(warnings) != 1 {
		t.Errorf("warnings = %q, want one for partition 1", warnings)
	}
	for i := range fresh {
		if o := <-copies[i]; o.describe() != "0@0" {
			t.Errorf("copy: %s, want 0@0", o.describe())
		}
		if o := <-fresh[i]; o.status < 503 || !strings.Contains(o.Error.Message, "partition 1 may hold them and is unavailable") {
			t.Errorf("new key: %s, want an error that names partition 1", o.describe())
		}
	}
	if o := <-unknown; o.status != 503 || !strings.Contains(o.Error.Message, "partition 1 was not checked") {
		t.Errorf("lookup of an absent key: %d %+v, want 503 for partition 1", o.status, o.Error)
	}
}
