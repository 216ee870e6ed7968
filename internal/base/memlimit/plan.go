package memlimit

import (
	"strconv"

	"github.com/oncemq/oncemq/internal/base/settings"
)

const mib = 1 << 20

// Plan sizes all memory budgets of a broker, in bytes. Each budget is a fraction of the memory
// limit, up to the size that it has without one. The zero value has no limit.
//
// The budgets that producers, consumers and replication fill together take about half of the limit.
// The other half is for the state of partitions and clients, for garbage, for the kernel, and for
// the budgets of features that few loads use at the same time.
type Plan struct {
	// Limit is the memory that the broker may use, or 0.
	Limit int64
}

// allowance returns Limit/divisor, and at most ceiling.
func (p Plan) allowance(divisor, ceiling int64) int64 {
	if p.Limit == 0 {
		return ceiling
	}
	return min(max(p.Limit/divisor, mib), ceiling)
}

// Settings returns the broker settings whose defaults the limit lowers.
func (p Plan) Settings() map[string]string {
	lowered, defaults := map[string]string{}, settings.Defaults()
	lower := func(name string, divisor, ceiling int64) {
		if bytes := p.allowance(divisor, ceiling); bytes < ceiling {
			lowered[name] = strconv.FormatInt(bytes, 10)
		}
	}
	lower("queued.max.request.bytes", 8, defaults.QueuedRequestBytes)
	lower("dedup.memory.bytes", 8, defaults.KeyMemoryBytes)
	lower("log.cleaner.dedupe.buffer.size", 16, defaults.CleanerMapBytes)
	return lowered
}

// Requests sizes one of the server's minor budgets, which has ceiling bytes without a limit.
func (p Plan) Requests(ceiling int64) int64 { return p.allowance(32, ceiling) }

// Responses sizes the budget of fetch responses.
func (p Plan) Responses() int64 { return p.allowance(16, 128*mib) }

// HTTP sizes the budget of the HTTP API, which has ceiling bytes without a limit.
func (p Plan) HTTP(ceiling int64) int64 { return p.allowance(8, ceiling) }

// Decompressors returns how many batches are decompressed at a time, at most one for each CPU.
func (p Plan) Decompressors(cpus int) int {
	const each = 8 * mib
	return int(max(p.allowance(16, int64(cpus)*each)/each, 1))
}

// WALBuffers sizes the buffers of appends that only the WAL has on disk.
func (p Plan) WALBuffers() int64 { return p.allowance(32, 32*mib) }

// DirectWrites sizes the buffers from which segments are written past the page cache.
func (p Plan) DirectWrites() int64 { return p.allowance(32, 16*mib) }

// PeerQueue sizes the queue of appends for each peer, and that of bulk notifications. The queues of
// appends mostly share their entries.
func (p Plan) PeerQueue() int64 { return p.allowance(12, 64*mib) }

// Window sizes what is in flight to a peer: the catch-up of all partitions together, and the live
// appends of each partition, which wait in the PeerQueue.
func (p Plan) Window() int64 { return p.allowance(32, 32*mib) }

// Backlog sizes the appends that followers have received and not yet written.
func (p Plan) Backlog() int64 { return p.allowance(8, 1024*mib) }

// TransactionState sizes each partition of __transaction_state, which has ceiling bytes without a
// limit. After failovers, one node may coordinate all of them.
func (p Plan) TransactionState(partitions int, ceiling int64) int64 {
	n := int64(max(partitions, 1))
	return p.allowance(8, n*ceiling) / n
}

// UnfinishedRecords sizes the state of the records that share groups have failed to process and will try
// again. Only an outage fills it.
func (p Plan) UnfinishedRecords() int64 { return p.allowance(4, 1024*mib) }

// Deliveries sizes the deliveries that share groups have brought from another cluster, in each partition
// of __consumer_offsets. Only a standby or a restored cluster has any, and few partitions have many.
func (p Plan) Deliveries() int64 { return p.allowance(8, 128*mib) }

// HugeBuffer returns the size above which one allocation on top of a full heap could exceed the
// limit, or 0 without a limit.
func (p Plan) HugeBuffer() int64 { return p.Limit / 15 }

// SocketBuffer returns the size of each kernel buffer of a client connection, or 0 to leave it to
// the kernel. Cgroup v2 charges these buffers, and the kernel grows each to several MiB, which a
// producer fills as soon as the broker stops reading.
func (p Plan) SocketBuffer() int64 {
	if p.Limit == 0 || p.Limit >= 2048*mib {
		return 0
	}
	return max(p.Limit/2048, 128<<10)
}

// Runtime returns the memory limit of the Go runtime while offHeap bytes are mapped outside it. The
// rest is for the program's code, the kernel and the page cache. Limit must not be 0.
func (p Plan) Runtime(offHeap int64) int64 {
	return max(p.Limit-p.Limit/10-40*mib-offHeap, p.Limit/4)
}
