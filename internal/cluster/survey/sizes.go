package survey

import (
	"context"
	"encoding/binary"
	"sync"

	"github.com/oncemq/oncemq/internal/cluster/peercall"
)

// Sizes has the bytes of replicas, by node and then by Raft group.
type Sizes map[int32]map[uint64]int64

// AskSizes asks all nodes at once for the sizes of their replicas. The result lacks the nodes that do
// not respond.
func AskSizes(ctx context.Context, caller peercall.Caller, nodes []int32) Sizes {
	sizes := Sizes{}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, node := range nodes {
		calls.Go(func() {
			rows, err := caller.Call(ctx, node, peercall.ReplicaSizes, nil)
			if err != nil {
				return
			}

			mu.Lock()
			defer mu.Unlock()
			sizes[node] = decodeSizes(rows)
		})
	}
	calls.Wait()
	return sizes
}

func decodeSizes(rows []byte) map[uint64]int64 {
	byGroup := map[uint64]int64{}
	for ; len(rows) >= 16; rows = rows[16:] {
		byGroup[binary.BigEndian.Uint64(rows)] = int64(binary.BigEndian.Uint64(rows[8:]))
	}
	return byGroup
}

// Largest returns the size of each Raft group's largest replica.
func (s Sizes) Largest() map[uint64]int64 {
	largest := map[uint64]int64{}
	for _, byGroup := range s {
		for group, bytes := range byGroup {
			largest[group] = max(largest[group], bytes)
		}
	}
	return largest
}
