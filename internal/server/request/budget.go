package request

import "github.com/oncemq/oncemq/internal/base/memlimit"

// UnmeteredBytes is how much of each kind of memory a connection may use without a reservation, on
// top of its own buffers. Small requests therefore never wait for other connections, and a batch of
// Kafka's default size always fits in a response. It equals the 32 KiB buffer class.
const UnmeteredBytes = 32<<10 + 32<<10>>6

// SmallRequestBytesMax is the largest frame charged to Budgets.Requests.
const SmallRequestBytesMax = 512 << 10

// Limits of the budgets that are not configurable.
const (
	producePartitionsBytesMax = 64 << 20
	requestsBytesMax          = 64 << 20
	assignmentsBytesMax       = 32 << 20
	decodedBytesMax           = 128 << 20
	responsesBytesMax         = 128 << 20
)

// Budgets limits the memory held by all connections together. Without it clients control how much
// is held and for how long: thirty that fetched 55 MiB each and never read the responses held 1.7
// GiB.
//
// To prevent deadlock, a request that holds memory of one budget waits only for budgets declared
// after it. The last budget depends on no other: clients read their responses or are disconnected.
type Budgets struct {
	// Produce covers a produce request from its first byte until its partitions have responded. A
	// request above the 1 MiB buffer class is charged to ProduceLargeStart until that much has
	// arrived, and then in full to ProduceLarge. A client that announces a large request and sends
	// little thus takes nothing from the others.
	Produce, ProduceLargeStart, ProduceLarge memlimit.Budget
	// ProducePartitions covers the per-partition state of a multi-partition produce request until
	// its response is encoded.
	//
	// These four are released only as fast as the disk allows, so a slow disk applies backpressure
	// to producers and to no one else.
	ProducePartitions memlimit.Budget
	// Requests covers the frames of other requests until they are decoded. Frames above
	// SmallRequestBytesMax, which only leaders of large consumer groups send, are charged to
	// Assignments: otherwise a few that are announced but never sent would block all requests.
	Requests, Assignments memlimit.Budget
	// Decoded covers decoded requests until the response is built. A long-polling fetch keeps only
	// what it needs to wait.
	Decoded memlimit.Budget
	// Responses covers responses other than Produce, from just before they are built until they are
	// written.
	Responses memlimit.Budget
}

// setLimits sets all limits. The first three budgets share queued bytes.
func (b *Budgets) setLimits(queued int64) {
	eighth := max(queued/8, 1)
	b.Produce.SetLimit(4 * eighth)
	b.ProduceLargeStart.SetLimit(eighth)
	b.ProduceLarge.SetLimit(3 * eighth)
	b.ProducePartitions.SetLimit(producePartitionsBytesMax)
	b.Requests.SetLimit(requestsBytesMax)
	b.Assignments.SetLimit(assignmentsBytesMax)
	b.Decoded.SetLimit(decodedBytesMax)
	b.Responses.SetLimit(responsesBytesMax)
}
