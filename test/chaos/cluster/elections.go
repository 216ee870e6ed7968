package main

import (
	"fmt"
	"strings"
)

// electionLimit returns how far one fault and its recovery may raise a partition's leader epoch.
//
// Leadership may move away and back, the balancer may still be undoing the previous fault, and each
// election may fail once. If all disks are equally slow, no node is a better leader than another.
func (k kind) electionLimit() int32 {
	if k == slowDisks {
		return 2
	}
	return 6
}

// elections holds the largest rise of a partition's leader epoch, by kind of fault.
type elections map[kind]int32

func (e elections) String() string {
	var parts []string
	for _, k := range kinds {
		if n, ok := e[k]; ok {
			parts = append(parts, fmt.Sprintf("%s %d", k, n))
		}
	}
	return "most leader changes of a partition per fault: " + strings.Join(parts, ", ")
}

// countElections checks the leader changes since the epochs before a fault, and returns their sum.
// It counts epochs, because polling can miss a short leadership.
func (c *chaosTest) countElections(f fault, before []int32) (sum int32) {
	most, where := int32(0), 0
	for i, epoch := range c.routes.epochs() {
		if sum += epoch - before[i]; epoch-before[i] > most {
			most, where = epoch-before[i], i
		}
	}
	c.elections[f.kind] = max(c.elections[f.kind], most)
	if limit := f.kind.electionLimit(); most > limit {
		c.Fail("%v: %v had %d leader changes, limit %d", f, c.Partitions[where], most, limit)
	}
	return sum
}
