//go:build integration

package javaclient

import (
	"strings"
	"testing"
)

// The client describes 10,000 consumer groups, subscribes to 4,400 topics and fetches 16,000
// partitions, each in one request. Only 100 of the topics and of the partitions exist, to keep the
// test short.
func TestLargeRequestsAreServed(t *testing.T) {
	b := startBroker(t)
	got := runJava(t, "LargeRequests.java", b.Addr(), "10000", "4400", "16000", "100")
	want := `groups found 1, missing 9999
partitions assigned 100, committed 100
partitions fetched, by error code {0=100, 3=15900}
`
	if got != want {
		t.Errorf("output = %q, want %q", got, want)
	}
	if strings.Contains(b.Output(), "too large") {
		t.Error("the broker logged a request or response that is too large")
	}
}
