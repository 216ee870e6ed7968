//go:build integration

package command

import (
	"strings"
	"testing"
	"testing/synctest"
)

func TestTenTimesALargeDeployment(t *testing.T) {
	checkLargeCluster(t, clusterSize{groups: 100_000, topics: 10_000, partitionsPerTopic: 10, widePartitions: 100_000, nameLength: 36})
}

// The names are long, so that a small cluster exceeds every request limit.
func TestListsAreRequestedInPages(t *testing.T) {
	checkLargeCluster(t, clusterSize{groups: 300, topics: 2100, partitionsPerTopic: 1, widePartitions: 1100, nameLength: 249})
}

// The client would look up the topic IDs of a page of groups in one request, once for each group.
func TestGroupsThatShareManyTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, topics := newFakeCluster(), paddedNames(300, 3)
		for _, name := range topics {
			f.addTopic(name, 1)
		}
		for _, name := range paddedNames(100, 2) {
			f.addGroup(name, 1, topics...)
		}
		if out, _, failure := f.run(t, words("group describe")); strings.Count(out, "lag 1800\n") != 100 || failure != "" {
			t.Errorf("output %.200q, error %q, want 100 groups with lag 1800", out, failure)
		}
	})
}
