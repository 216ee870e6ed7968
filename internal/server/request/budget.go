package request

import "github.com/oncemq/oncemq/internal/base/memlimit"

// ownBytes is what each connection may hold of each kind of memory without asking, beside its buffers: so a small request
// is never kept waiting by others, and a batch of Kafka's default size always fits into an answer. It is a buffer of the
// class of 32 KiB.
const UnmeteredBytes = 32<<10 + 32<<10>>6

// requestBytesMax is the largest frame that is counted in budgets.requests.
const SmallRequestBytesMax = 512 << 10

// The budgets that are no settings.
const (
	producePartitionsBytesMax = 64 << 20
	requestsBytesMax          = 64 << 20
	assignmentsBytesMax       = 32 << 20
	decodedBytesMax           = 128 << 20
	responsesBytesMax         = 128 << 20
)

// budgets bound the memory that all connections hold together. Clients decide how much that is and for how long: thirty
// that asked for 55 MiB each and did not read the answers held 1.7 GiB.
//
// A request that holds something of one budget waits only for budgets that come after it, and what is lent of the last one
// comes back without any other: its clients read their answers, or are cut. So nobody waits in a circle.
type Budgets struct {
	// produces: from the moment when a produce begins to come in until its partitions have answered. A produce that is
	// larger than firstStep has no part in it: until so much has come it is counted in begun, and from then on, whole,
	// in large. So one that announces much and sends little takes nothing away from the others.
	Produce, ProduceLargeStart, ProduceLarge memlimit.Budget
	// producing: what a produce of several partitions keeps of each until all have answered and its answer is made.
	//
	// These four come back no sooner than the disk allows: a slow disk slows producers down by them, and nobody else.
	ProducePartitions memlimit.Budget
	// requests: the frames of other requests, until they are decoded. Those above requestBytesMax, which only the leaders of
	// large groups send, are counted in assignments: a few that are announced and never come would keep all others waiting.
	Requests, Assignments memlimit.Budget
	// working: what they are decoded to, until they are answered; of a fetch that waits, what it needs for that.
	Decoded memlimit.Budget
	// answers: those to other requests, from the moment before one is made until it is written.
	Responses memlimit.Budget
}

// divide sets the bounds. Those of the first three budgets are queued together.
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
