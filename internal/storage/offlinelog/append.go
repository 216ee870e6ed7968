package offlinelog

import (
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// AppendBatches durably appends batches without a producer ID to a Raft group that is not open,
// and sets their offsets and terms. It rejects a group with several members: only a single voter
// commits everything in its log when it starts. A crash leaves a prefix of the batches.
func AppendBatches(cfg raftlog.Config, batches [][]byte) error {
	entries := make([]seglog.Entry, len(batches))
	for i, b := range batches {
		entries[i] = seglog.Entry{Kind: seglog.KindBatch, Data: b}
	}
	return raftlog.Closed(cfg).Append(entries)
}

// RaiseWatermarks durably marks all producers of a partition that is not open as possibly expired,
// because the end of its log may be lost. The term jumps as after DiscardCorrupt. Like
// AppendBatches, it rejects a group with several members.
func RaiseWatermarks(cfg raftlog.Config) error {
	if err := raftlog.Closed(cfg).Append([]seglog.Entry{{Kind: seglog.KindRaiseWatermarks}}); err != nil {
		return err
	}
	return raftlog.Closed(cfg).EnterTerm(termAfterLoss(cfg))
}
