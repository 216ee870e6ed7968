//go:build integration

package command

import "testing"

// Scripts read the result of each partition, also if the group is gone.
func TestDeletingOffsetsOfAMissingGroupPrintsEachPartition(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want("group delete missing --topic t:0 --json", exitFailure, `"group":"missing"`, `"partition":0`, `"deleted":false`)
	})
}
