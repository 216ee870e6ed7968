// Command sharegroups runs `oncemq verify --share-groups --chaos` against three broker processes.
// Meanwhile it kills, restarts, pauses and partitions them, and cuts the power of their disks. Every
// record must be accepted once or have a dead letter, and none may return after a confirmation.
//
//	go run ./test/chaos/sharegroups --duration 30m
//
// It needs Linux with user namespaces. Package verifychaos says when else it fails.
package main

import "github.com/oncemq/oncemq/test/chaos/internal/verifychaos"

func main() {
	verifychaos.Main(verifychaos.Test{
		Name: "sharegroups",
		// Short locks make stalls frequent, and short segments put the delivery state into snapshots.
		Set: []string{
			"group.share.min.record.lock.duration.ms=1000", "offsets.topic.num.partitions=3",
			"log.segment.bytes=1048576", "log.segment.entries=2000", "wal.bytes=1048576",
		},
		Args:  []string{"--share-groups", "--partitions", "3", "--rate", "200"},
		Began: "running a share group",
		Ended: "waiting for the group to finish",
		Round: []*verifychaos.Fault{
			verifychaos.Kill(1), verifychaos.Kill(3), verifychaos.CutPower(1), verifychaos.CutPower(2), verifychaos.CutPower(3),
			verifychaos.Pause(), verifychaos.Isolate(), verifychaos.Restart(),
		},
	})
}
