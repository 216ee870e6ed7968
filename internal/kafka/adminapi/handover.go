package adminapi

// A planned promotion hands the topics of its source over to the destination. They are then read-only
// on the source. Every operation fails with UNSUPPORTED_VERSION below cluster version 6.
const (
	// DescribeHandovers returns those of the topics that the client may describe, ordered by name. It
	// reflects every change that was committed before the call.
	DescribeHandovers Operation[DescribeMirrorsArguments, []Handover] = "describe_handovers"
	// HandOver returns once no node accepts a new batch for the topics. It needs Alter on the cluster,
	// and without topics only checks that right. A repetition gives the handovers new revisions. After an
	// error, some of the topics may have changed.
	HandOver Operation[NewHandover, struct{}] = "hand_over"
	// ConfirmHandover succeeds if the node leads the partitions, their topics are handed over, and every
	// batch that they have accepted is below the high watermark. After HandOver has returned, that
	// proves that they will acknowledge no further record. It needs Alter on the cluster.
	ConfirmHandover Operation[[]HandoverPartition, struct{}] = "confirm_handover"
	// CancelHandovers makes topics writable again, and fails for one whose handover has another
	// revision. It needs Alter on the cluster, and can be repeated.
	CancelHandovers Operation[[]Handover, struct{}] = "cancel_handovers"
)

// HandoverItemsMax limits the topics or partitions of one operation, so that they fit a request.
const HandoverItemsMax = 100

// Handover describes a topic that is handed over.
type Handover struct {
	Topic   string   `json:"topic"`
	ID      [16]byte `json:"id"`
	Cluster string   `json:"cluster"` // the ID of the destination
	Time    int64    `json:"time"`    // in Unix milliseconds
	// Revision tells this handover from earlier and later ones of the topic.
	Revision uint64 `json:"revision"`
}

// NewHandover is the argument of HandOver. It fails for a mirror, and for a topic that is handed over
// to another cluster.
type NewHandover struct {
	Topics  [][16]byte `json:"topics"`
	Cluster string     `json:"cluster"` // the ID of the destination
}

// HandoverPartition is a partition for ConfirmHandover.
type HandoverPartition struct {
	Topic     [16]byte `json:"topic"`
	Partition int32    `json:"partition"`
}
