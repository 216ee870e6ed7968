//go:build integration || race

package metadata

import (
	"maps"
	"sync"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// No ID is issued twice while goroutines use up blocks and new blocks arrive.
func TestProducerIDsConcurrently(t *testing.T) {
	var ids ProducerIDs
	const workers, rounds, each = 4, 50, 200
	taken := make([]map[batch.ProducerID]bool, workers)
	var done sync.WaitGroup
	for w := range workers {
		taken[w] = map[batch.ProducerID]bool{}
		done.Go(func() {
			for len(taken[w]) < rounds*each {
				if id, ok := ids.Next(); ok {
					if taken[w][id] {
						t.Errorf("ID %d was issued twice", id)
						return
					}
					taken[w][id] = true
				}
			}
		})
	}
	stop := make(chan struct{})
	var feeder sync.WaitGroup
	feeder.Go(func() {
		for start := uint32(1); ; start++ {
			ids.Use(start)
			// Skip most of the block.
			for {
				old := ids.state.Load()
				if left := old & (1<<remainingBits - 1); left < each || ids.state.CompareAndSwap(old, old-left+each) {
					break
				}
			}
			for left := uint64(1); left > 0; left = ids.state.Load() & (1<<remainingBits - 1) {
				select {
				case <-stop:
					return
				default:
				}
			}
		}
	})
	done.Wait()
	close(stop)
	feeder.Wait()
	all := map[batch.ProducerID]bool{}
	for _, some := range taken {
		for id := range maps.Keys(some) {
			if all[id] {
				t.Fatalf("ID %d was issued twice", id)
			}
			all[id] = true
		}
	}
}
