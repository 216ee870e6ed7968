package survey

import (
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// KeysMax limits the idempotency keys in one call. A key has at most 1 KiB, so a call stays below
// 3 MiB.
const KeysMax = 2048

// UnappliedKeysRequest is the request of peercall.UnappliedKeys. The response lists the first
// KeysMax keys from an offset on that the node's replica has stored but not applied.
type UnappliedKeysRequest struct {
	metadata.PartitionID
	From batch.Offset `json:"from"`
}

// Key is the idempotency key of the record at an offset.
type Key struct {
	Offset batch.Offset `json:"offset"`
	Key    []byte       `json:"key"`
}

// AppliedKeysRequest is the request of peercall.AppliedKeys. For each of up to KeysMax keys, the
// response has the offset at which the node's replica has applied it, or a negative number.
type AppliedKeysRequest struct {
	metadata.PartitionID
	Keys [][]byte `json:"keys"`
}
