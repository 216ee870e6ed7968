package scan

const (
	// AllPartitions selects the partitions of a topic, up to PartitionsMax.
	AllPartitions = -1
	// PartitionsMax limits the partitions of one read, and so a cursor to 3.2 KB.
	PartitionsMax = 256
	// RecordsMax limits the records of a page, and the N of StartLast.
	RecordsMax = 1000
)

// StartKind says how a Start selects the first record.
type StartKind uint8

// The kinds of Start. Cursors contain these numbers.
const (
	StartFirst  StartKind = iota // the log start
	StartLast                    // the newest N records of all selected partitions together; 0: the end
	StartOffset                  // offset N
	StartTime                    // the first record with a timestamp of at least N Unix milliseconds
)

// Start is where a read without a cursor begins. N is not negative.
type Start struct {
	Kind StartKind
	N    int64
}
