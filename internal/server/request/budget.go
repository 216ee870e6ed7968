package request

import (
	"errors"
	"sync"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// UnmeteredBytes is how much of each kind of memory a connection may use without a reservation, on
// top of its own buffers. Small requests therefore never wait for other connections, and a batch of
// Kafka's default size always fits in a response. It equals the 32 KiB buffer class.
const UnmeteredBytes = 32<<10 + 32<<10>>6

// The largest frame that is charged to Budgets.Requests, and the largest reservation of
// Budgets.Decoded or, by Call.Reply, of Budgets.Responses.
const (
	smallFrameBytesMax  = 512 << 10
	smallMemoryBytesMax = 8 << 20
)

// Limits of the budgets that are not configurable. A memory limit lowers them.
const (
	producePartitionsBytesMax = 128 << 20
	recompressedBytesMax      = 128 << 20
	requestsBytesMax          = 64 << 20
	decodedBytesMax           = 64 << 20
	decodedLargeBytesMax      = 128 << 20
	shareReadsBytesMax        = 128 << 20
)

// ResponseBytesMax limits a response other than Produce and Fetch, so that it fits its budget.
const ResponseBytesMax = 128 << 20

// ErrAllowanceUsedUp ends a batch that was not submitted because its allowance in
// Budgets.Partitions stayed full.
var ErrAllowanceUsedUp = errors.New("too much uncommitted data for this partition, topic or connection")

// Budgets limits the memory held by all connections together. Without it clients control how much
// is held and for how long: thirty that fetched 55 MiB each and never read the responses held 1.7
// GiB.
//
// To prevent deadlock, a request that holds memory of one budget waits only for budgets declared
// after it. The last two depend on no other: clients read their responses or are disconnected.
//
// A budget serves its waiters in order, so a large request would hold up all that follow. Large
// frames, decoded requests and responses therefore have budgets of their own.
type Budgets struct {
	// Produce covers a produce request from its first byte until its partitions have copied or
	// rejected its batches. A request above the 1 MiB buffer class is charged to ProduceLargeStart
	// until that much has arrived, and then in full to ProduceLarge. A client that announces a large
	// request and sends little thus takes nothing from the others.
	Produce, ProduceLargeStart, ProduceLarge memlimit.Budget
	// ProducePartitions covers the per-partition state of a multi-partition produce request until
	// its response is encoded.
	ProducePartitions memlimit.Budget
	// Partitions covers a batch from its submission until it is applied or dropped, and then its
	// waiting response. It is released only as fast as each partition commits, so a slow disk
	// applies backpressure to producers and to no one else, and a stalled partition only to its own.
	Partitions memlimit.Allowances
	// Recompressed covers a batch that is converted to its topic's compression.type: the encoder
	// while it runs, and the result until its partition has copied it.
	Recompressed memlimit.Budget
	// Requests covers the frames of other requests as they arrive, until they are decoded.
	Requests, RequestsLarge memlimit.Budget
	// Decoded covers decoded requests and their handlers' state until the response is built. A
	// long-polling fetch keeps only what it needs to wait.
	Decoded, DecodedLarge memlimit.Budget
	// ShareReads covers the batches that a ShareFetch has read, while their delivery commits and
	// until the response is built. A request waits for that commit for at most a few seconds.
	ShareReads memlimit.Budget
	// Responses covers responses other than Produce, from just before they are built until they are
	// written. Fetch responses shrink to fit, and are never charged to ResponsesLarge.
	Responses, ResponsesLarge memlimit.Budget
}

// ForFrame returns the budget for a frame of size bytes other than Produce.
func (b *Budgets) ForFrame(size int) *memlimit.Budget {
	if size > smallFrameBytesMax {
		return &b.RequestsLarge
	}
	return &b.Requests
}

// bySize returns the budget for a reservation of bytes.
func bySize(bytes int64, small, large *memlimit.Budget) *memlimit.Budget {
	if bytes > smallMemoryBytesMax {
		return large
	}
	return small
}

// setLimits sets all limits. The first three budgets share queued bytes, and Partitions gets
// half as much again.
func (b *Budgets) setLimits(queued int64, plan memlimit.Plan) {
	eighth := max(queued/8, 1)
	b.Produce.SetLimit(4 * eighth)
	b.ProduceLargeStart.SetLimit(eighth)
	b.ProduceLarge.SetLimit(3 * eighth)
	b.ProducePartitions.SetLimit(plan.Requests(producePartitionsBytesMax))
	b.Partitions.SetLimits(4*eighth, raftgroup.MaxHeldBytes, UnmeteredBytes)
	b.Recompressed.SetLimit(plan.Requests(recompressedBytesMax))
	b.Requests.SetLimit(plan.Requests(requestsBytesMax))
	b.RequestsLarge.SetLimit(plan.Requests(2 * int64(BufferSize(wire.FrameBytesMax))))
	b.Decoded.SetLimit(plan.Requests(decodedBytesMax))
	b.DecodedLarge.SetLimit(plan.Requests(decodedLargeBytesMax))
	b.ShareReads.SetLimit(plan.Requests(shareReadsBytesMax))
	b.Responses.SetLimit(plan.Responses())
	b.ResponsesLarge.SetLimit(plan.Requests(ResponseBytesMax))
}

// holdTicks is how long a request may keep a budget from others while it waits. It is the default of
// Kafka's offsets.commit.timeout.ms.
const holdTicks = 5

// Holdings lists the budgets of which a connection's running request holds a part, so that the
// server can end the waits of a request that keeps others waiting. It is safe for concurrent use. A
// nil Holdings records nothing.
type Holdings struct {
	mu      sync.Mutex
	budgets []*memlimit.Budget
	ticks   int // since the latest Add
}

// Add records a reservation, unless it is empty.
func (h *Holdings) Add(r memlimit.Reservation) {
	if h == nil || r.Bytes() == 0 {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.budgets, h.ticks = append(h.budgets, r.Budget()), 0
}

// Clear records that the request holds nothing.
func (h *Holdings) Clear() {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.budgets = h.budgets[:0]
}

// Tick counts one tick, and reports whether the request must give way.
func (h *Holdings) Tick() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ticks++
	for _, b := range h.budgets {
		if h.ticks > holdTicks && b.Waiters() > 0 {
			return true
		}
	}
	return false
}
