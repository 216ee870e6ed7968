//go:build integration

package e2e

import (
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// addPartition gives a topic a second partition, with the records new0 to new2.
func addPartition(t *testing.T, b *brokerproc.Broker, topic string) {
	t.Helper()
	mustRun(t, b, "", "topic", "alter", topic, "--partitions", "2")
	mustRun(t, b, numbered("new", 0, 3), "produce", topic, "-p", "1")
}

func TestGroupSkipsNothingInPartitionsAddedBetweenRuns(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	topic := createTopic(t, b, 1)
	mustRun(t, b, numbered("old", 0, 3), "produce", topic)

	// Each group is named after its start.
	starts := []string{"beginning", "end", "-1", "2", "s@2999-01-01"}
	for _, start := range starts {
		mustRun(t, b, "", "consume", topic, "--group="+start, "-o", start, "-e")
	}
	mustRun(t, b, "", "group", "reset", "other-client", "--topic", topic, "--to", "3", "--execute")
	addPartition(t, b, topic)

	check := func(group, start, want string) {
		if got := mustRun(t, b, "", "consume", topic, "--group="+group, "-o", start, "-e"); got != want {
			t.Errorf("group %s with -o %s printed %q, want %q", group, start, got, want)
		}
	}
	for _, start := range starts {
		check(start, start, numbered("new", 0, 3))
	}
	check("other-client", "end", numbered("new", 0, 3))
	check("later", "end", "")
}

func TestRunningConsumerSkipsNothingInAddedPartitions(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	topic := createTopic(t, b, 1)
	mustRun(t, b, numbered("old", 0, 3), "produce", topic)

	var consumers []*command
	for _, flags := range []string{"-o -1", "-o 2", "-o -1 -G last", "-o 2 -G absolute"} {
		consumer := startCLI(t, b, slices.Concat([]string{"consume", topic}, strings.Fields(flags))...)
		consumer.mustPrint("old2")
		consumers = append(consumers, consumer)
	}
	fromEnd := startCLI(t, b, "consume", topic, "-o", "end", "-G", "end")
	awaitCommit(t, b, "end", 3)
	addPartition(t, b, topic)

	for _, consumer := range append(consumers, fromEnd) {
		for _, want := range []string{"new0", "new1", "new2"} {
			consumer.mustPrint(want)
		}
	}
}
