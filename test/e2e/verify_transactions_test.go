//go:build integration

package e2e

import (
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

func TestVerifyChecksTransactionsOnceTheyAreOn(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir(), Set: []string{"transaction.state.log.num.partitions=1", "offsets.topic.num.partitions=1"}})
	const flags = "--transactions --duration 1ns -p 2 "
	off := startVerify(t, b.Addr(), flags+"--timeout 1h")
	off.finish(exitFailure, `transactions\.enable=true`)
	if strings.Contains(off.stderr, "created topic") {
		t.Errorf("a topic was created although transactions are off:\n%s", off.stderr)
	}

	noError(t, brokerproc.EnableTransactions(t.Context(), b.Addr()))
	startVerify(t, b.Addr(), flags+"--chaos").finish(0, `faults +[1-9]`, `of which [1-9]\d* were an old EndTxn`,
		`transactions +[1-9]\d* committed, [1-9]\d* aborted`, `torn +0\n`, `result +PASSED: every committed transaction`)
	startVerify(t, b.Addr(), flags+"--json").finish(0, `"result":"passed"`, `"transactions":\{"new_protocol":true,"committed_new":[1-9]`,
		`"delayed":0`, `"aborted_read":0`, `"topic_deleted":true`)
}
