//go:build integration

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// A signal ends a consumer whose reader has stalled with the pipe full. The pipe holds whole
// records only, and the group resumes at the first one that was not read.
func TestSignalEndsAConsumerBlockedOnItsPipe(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	topic := createTopic(t, b, 1)
	all := numbered("", 0, 50_000)
	mustRun(t, b, all, "produce", topic)
	consumer := startCLI(t, b, "consume", topic, "-G", topic)
	const read = 200 // past the records that are written one at a time
	for i := range read {
		consumer.mustPrint(fmt.Sprint(i))
	}
	buffered, _ := consumer.stdout.Peek(consumer.stdout.Buffered())
	taken := read + strings.Count(string(buffered), "\n")
	awaitCommit(t, b, topic, taken)
	consumer.interrupt()
	consumer.mustLog("will be printed again")
	rest, _ := consumer.mustExit(0)
	if !strings.HasSuffix(rest, "\n") || !strings.HasPrefix(all, numbered("", 0, read)+rest) {
		t.Errorf("the output is not a sequence of whole records; it ends with %q", rest[max(0, len(rest)-20):])
	}
	awaitCommit(t, b, topic, taken)
}

// A member that keeps its partition in a rebalance does not reprint records still in its pipe.
func TestRebalanceDoesNotRepeatUnreadRecords(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	topic := createTopic(t, b, 1)
	const total = 5000 // more than the reader buffers, and less than a pipe holds
	mustRun(t, b, numbered("", 0, total), "produce", topic)
	consumer := startCLI(t, b, "consume", topic, "-G", topic)
	const read = 200
	for i := range read {
		consumer.mustPrint(fmt.Sprint(i))
	}
	// A member that reads another topic causes a rebalance, but cannot take the partition.
	mustRun(t, b, "", "consume", createTopic(t, b, 1), "-G", topic, "-e")
	mustRun(t, b, "last\n", "produce", topic)
	for i := read; i < total; i++ {
		consumer.mustPrint(fmt.Sprint(i))
	}
	consumer.mustPrint("last")
	awaitCommit(t, b, topic, total+1)
}
