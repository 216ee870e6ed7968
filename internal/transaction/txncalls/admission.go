package txncalls

import (
	"errors"
	"sync"

	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// Limits on the requests of one kind that are in flight. Each holds a goroutine.
const (
	perPartitionMax = 4096
	perKindMax      = 4 * perPartitionMax
)

var errBusy = errors.New("too many transaction calls are in flight")

// admission counts requests in flight. A partition without a request of some kind gets one even
// above perKindMax, so partitions that hang cannot stop the others. The zero value is ready for
// concurrent use.
type admission struct {
	mu           sync.Mutex
	perKind      [kinds]int
	perPartition map[admissionKey]int
}

type admissionKey struct {
	kind kind
	to   txn.Participant
}

// acquire reports whether a request is admitted. If so, release must follow.
func (a *admission) acquire(k kind, to txn.Participant) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	key := admissionKey{k, to}
	if n := a.perPartition[key]; n >= perPartitionMax || n > 0 && a.perKind[k] >= perKindMax {
		return false
	}
	if a.perPartition == nil {
		a.perPartition = map[admissionKey]int{}
	}
	a.perKind[k]++
	a.perPartition[key]++
	return true
}

func (a *admission) release(k kind, to txn.Participant) {
	a.mu.Lock()
	defer a.mu.Unlock()
	key := admissionKey{k, to}
	a.perKind[k]--
	a.perPartition[key]--
	if a.perPartition[key] == 0 {
		delete(a.perPartition, key)
	}
}
