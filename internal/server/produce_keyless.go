package server

import (
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

const (
	// recordErrorsMax limits the records that one response names, apart from one for each batch. A
	// batch of empty records would otherwise get a response several times its size.
	recordErrorsMax = 2048
	msgKeyless      = "the topic is compacted, and this record has no key"
)

// keyless prepares for the rejection of a batch with a record without a key. The partition decides,
// because the batch may be a retry of one that was stored before the topic was compacted.
//
// Clients take that rejection as final, and compaction may just have been turned off through
// another node. So the metadata is confirmed first, which also updates the partition's settings.
func (k *produceCheck) keyless(p *producedPartition) {
	if !k.owners.confirm() {
		k.owners.c.noteFirstSkipped(p.key, p.id)
		p.rejection = reject(errcode.NotLeaderOrFollower, "this node cannot confirm the topic's cleanup.policy: retry later")
		return
	}
	s, most := &p.submission, k.call.recordErrorsLeft()
	// The batch has passed validation, so neither decompressing nor reading it fails.
	_ = k.server.Decompressors.Decompress(s.Batch, s.Header, func(plain []byte) error {
		index := int32(0)
		for r := range record.All(plain, s.Header) {
			if r.Key == nil {
				p.keyless = append(p.keyless, index)
			}
			index++
			if len(p.keyless) == most {
				break
			}
		}
		return nil
	})
	k.call.recordErrors += len(p.keyless)
}

// recordErrorsLeft returns how many records of one more batch the response may name.
func (c *produceCall) recordErrorsLeft() int { return max(recordErrorsMax-c.recordErrors, 1) }
