// Command transactions runs `oncemq verify --transactions --chaos` against three broker processes,
// and meanwhile kills, restarts and pauses them.
//
//	go run ./test/chaos/transactions --duration 30m
//
// Package verifychaos says when it fails.
package main

import (
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/chaos/internal/verifychaos"
)

func main() {
	verifychaos.Main(verifychaos.Test{
		Name: "transactions",
		// Few partitions make producers share coordinators, and small segments make snapshots.
		Set:     []string{"transaction.state.log.num.partitions=3", "offsets.topic.num.partitions=3", "log.segment.bytes=1048576"},
		Prepare: brokerproc.EnableTransactions,
		Args:    []string{"--transactions"},
		Began:   "running transactions",
		Ended:   "reading the topic back",
		Round: []*verifychaos.Fault{
			verifychaos.Kill(1), verifychaos.Pause(), verifychaos.Restart(), verifychaos.Kill(2), verifychaos.Kill(3),
		},
	})
}
