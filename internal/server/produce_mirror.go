package server

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// This file validates the produce requests of a mirror's copier. They differ from a producer's in two
// ways: each batch names its own offset, and a partition is listed once for each of its batches.

const msgCopierRequest = "the client ID " + adminapi.CopierClientID + " is reserved for `oncemq mirror`, " +
	"whose requests name topics by ID, and have acks=all and no transactional ID"

// validateCopierRequest is validateRequest for the copier.
func (k *produceCheck) validateCopierRequest() rejection {
	if req := &k.req; req.Version < request.TopicIDVersionMin || req.Acks != -1 || req.TransactionalID != nil {
		return reject(errcode.PolicyViolation, msgCopierRequest)
	}

	k.req.KeySource = nil
	return rejection{}
}

// checkMirrored is checkPartition for the copier.
func (k *produceCheck) checkMirrored(p *producedPartition, topic *metadata.Topic, records []byte) {
	replica, code := k.server.LocalPartition(topic, p.index)
	if code != errcode.None {
		p.rejection = reject(k.notFound(code, topic))
		return
	}
	if code, text := k.topics.CheckWriter(topic, true, errcode.NotLeaderOrFollower); code != errcode.None {
		p.rejection = reject(code, text)
		return
	}

	header, fault := batch.CheckMirrored(records)
	switch {
	case fault != batch.FaultNone:
		p.rejection = reject(errcode.OfFault(fault), errcode.FaultMessage(fault, header, len(records)))
		return
	case header.Size > adminapi.MirroredBytesMax:
		p.rejection = reject(errcode.MessageTooLarge,
			fmt.Sprintf("a mirrored batch may have %d bytes, and this one has %d", adminapi.MirroredBytesMax, header.Size))
		return
	}

	// The batch keeps its compression, and needs no record keys.
	status := replica.Status()
	status.Compression.Enforced = false
	status.NeedsKeys = false
	if header.Control() { // its record is not one of the topic
		status.KeyScheme = nil
	}

	p.identify(topic, header)
	k.checkRecords(p, topic, replica, &status, records, header)
	p.submission.Mirror = k.server.Fence(topic.ID)

	if p.submission.Invalid { // it cannot be the retry of a stored batch
		p.rejection = p.invalid
	}
}
