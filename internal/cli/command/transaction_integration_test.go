//go:build integration

package command

import (
	"path/filepath"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// The steps share one broker and build on each other.
func TestTransactionCommands(t *testing.T) {
	withBroker(t, filepath.Join(t.TempDir(), "data"), func(_ *rawclient.Client, addr string) {
		x := transactionTest{t, addr}
		for _, line := range []string{"list", "describe a", "abort a --yes"} {
			x.want("transaction "+line, exitFailure, "^the cluster has no transactions.*`oncemq transaction enable`$")
		}
		x.want("transaction enable", 0, "^transactions are enabled\n$")
		x.want("transaction list", 0, "^$")
		x.want("topic create t --partitions 1", 0, "created")
		a, b := x.producer("a"), x.producer("b")
		x.begin(a, "kept") // offset 0, and the marker at 1
		x.must(a.EndTransaction(t.Context(), kgo.TryCommit))
		x.begin(a, "x", "y", "z")
		x.begin(b, "open") // offset 5
		x.want("transaction abort a", exitFailure, "will lose its records.*\n.*pass --yes")
		x.want("transaction abort a --yes", 0, `^aborted the transaction of a \(started .* ago\), and fenced .*\nTOPIC +PARTITIONS\nt +0\n$`)
		if a.EndTransaction(t.Context(), kgo.TryCommit) == nil {
			t.Error("the producer committed its aborted transaction")
		}
		x.checkDescriptions()
		x.checkReaders()
		x.checkHarmlessAborts(b)

		x.begin(b, "last")
		x.want("transaction disable", 0, "^transactions are disabled")
		x.want("transaction abort b --yes --json", 0, `"state":"Ongoing".*"aborted":true}\n$`)
		x.want("transaction abort b --yes --json", 0, `"state":"Empty".*"aborted":false}\n$`)
		x.want("consume t -e --isolation-level read_committed", 0, "^kept\nopen\n$")
		x.want("topic describe t --json", 0, `"end_offset":10,"bytes"`)
		x.checkRights()
	}, "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1", "group.initial.rebalance.delay.ms=0")
}
