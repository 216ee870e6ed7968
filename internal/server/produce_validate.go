package server

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

const (
	// codecZstd is zstd in the batch attributes. It requires Produce v7 or later (KIP-110).
	codecZstd            = 4
	zstdVersionMin int16 = 7
	// batchVersionMin is the first version with record batches (KIP-98). Earlier ones carry message
	// sets.
	batchVersionMin int16 = 3
	// addsPartitionVersionMin is the first version whose batches add their partition to the
	// transaction (KIP-890).
	addsPartitionVersionMin int16 = 12
)

// produceCheck validates a whole produce request before any of its batches is submitted.
type produceCheck struct {
	server *Server
	topics request.TopicResolver
	owners ownerCheck
	call   *produceCall
	req    wire.ProduceRequest
	// clientID is part of the request's frame.
	clientID []byte
	// seen maps each partition so far to its index in the call. It stays empty for a
	// single-partition request.
	seen map[partitionKey]int
	// keyBytes is an upper bound on the fingerprints computed so far.
	keyBytes int
	// transaction is set if the request has a transactional ID that its client may use.
	transaction *txn.Writer
}

// partitionKey identifies a partition within a request.
type partitionKey struct {
	topic [16]byte
	index int32
}

// run fills in the call's topics and partitions.
func (k *produceCheck) run() {
	if k.req.KeySource != nil && k.owners.c.session.Listener.Name != request.HTTPListener {
		k.req.KeySource.Unmixed = false // a response could name far more than recordErrorsMax records
	}

	// The loop goes on after a rejection of the whole request, because the response must still name
	// every partition.
	whole := k.validateRequest()
	i := 0
	for cursor := k.req.Cursor(); ; {
		requested, ok := cursor.NextTopic()
		if !ok {
			break
		}
		topic := producedTopic{id: requested.ID}
		found := topic.find(&k.topics, k.req.Version, requested)

		for {
			entry, ok := cursor.NextPartition()
			if !ok {
				break
			}
			p := &k.call.partitions[i]
			p.call = k.call
			p.index = entry.Index

			switch {
			case whole.code != errcode.None:
			case k.call.fromCopier:
				k.checkMirrored(p, found, entry.Records)
			default:
				whole = k.checkPartition(i, found, entry.Records)
			}
			if k.topics.Unconfirmed && (found == nil || whole.code == errcode.NotLeaderOrFollower) {
				k.expectRetry(requested, entry)
			}

			topic.partitions++
			i++
		}
		k.call.topics = append(k.call.topics, topic)
	}

	// This includes the partitions that had passed before one of them rejected the request.
	if whole.code != errcode.None {
		for i := range k.call.partitions {
			k.call.partitions[i].rejection = whole
		}
	}
}

// rejection is an error code with its message. The zero value means no error.
type rejection struct {
	code     errcode.Code
	text     string
	logStart batch.Offset // -1 if unknown or not reported with this code
}

func reject(c errcode.Code, text string) rejection {
	return rejection{code: c, text: text, logStart: -1}
}

func invalidRecord(text string, logStart batch.Offset) rejection {
	return rejection{code: errcode.InvalidRecord, text: text, logStart: logStart}
}

// validateRequest checks the fields that apply to the whole request.
func (k *produceCheck) validateRequest() rejection {
	if k.call.fromCopier {
		return k.validateCopierRequest()
	}

	req := &k.req
	if req.Version < batchVersionMin {
		return reject(errcode.UnsupportedVersion,
			"message formats older than Kafka 0.11 are not supported: use a newer client")
	}
	if req.TransactionalID != nil {
		if r := k.admitTransaction(); r.code != errcode.None {
			return r
		}
	}
	if req.Acks < -1 || req.Acks > 1 {
		return reject(errcode.InvalidRequiredAcks, fmt.Sprintf("acks must be -1 (all), 1 or 0, got %d", req.Acks))
	}
	return rejection{}
}

// admitTransaction sets k.transaction, or rejects the request's transactional ID. Once transactions
// have been enabled, only the coordinator knows whether this one may go on.
func (k *produceCheck) admitTransaction() rejection {
	guard := &k.topics.Guard
	if !guard.View.HasTransactions() {
		guard.Confirm() // the rejection is fatal, and another node may just have enabled them
	}

	text := errcode.MsgNoTransactions
	if guard.View.HasTransactions() {
		if n := len(k.req.TransactionalID); n == 0 || n > txn.IDBytesMax {
			return reject(errcode.InvalidRequest, txn.ErrInvalidID.Error())
		}

		id := string(k.req.TransactionalID) // a copy, since a join can outlast the frame
		if guard.Authorize(acl.Write, acl.TransactionalID(id)) {
			k.transaction = &txn.Writer{TransactionalID: id, Add: k.req.Version >= addsPartitionVersionMin}
			return rejection{}
		}
		text = guard.DenialMessage()
	}

	if guard.Unconfirmed {
		return reject(errcode.NotLeaderOrFollower,
			"this node cannot confirm whether the transactional ID may be used: retry later")
	}
	return reject(errcode.TransactionalIDNotAllowed, text)
}

// closeIfAbandoned closes the connection if the producer of a transactional batch has already
// written on a newer one, and reports whether it did.
func (k *produceCheck) closeIfAbandoned(header batch.Header) bool {
	c := k.owners.c
	pair := txn.Pair{ID: header.ProducerID, Epoch: header.ProducerEpoch}

	err := k.server.TransactionWriters.Admit(kmsg.Produce, *k.transaction, pair, c.number)
	if err != nil {
		c.abort(closeReason{err: err, mode: closeNoted})
	}
	return err != nil
}

// find resolves the topic, by name before v13 and by ID from v13, and copies what the response
// needs.
func (t *producedTopic) find(
	topics *request.TopicResolver, version int16, requested wire.ProduceTopic,
) *metadata.Topic {
	var topic *metadata.Topic
	if version >= request.TopicIDVersionMin {
		topic = topics.ByID(requested.ID)
	} else {
		topic = topics.ByName(string(requested.Name))
	}

	if topic == nil {
		t.name = string(requested.Name)
		return nil
	}
	t.name = topic.Name
	t.topic = topic
	return topic
}

// checkPartition validates one partition's batch and prepares its submission or rejection. A
// returned rejection applies to the whole request.
func (k *produceCheck) checkPartition(i int, topic *metadata.Topic, records []byte) (whole rejection) {
	p := &k.call.partitions[i]
	header, fault := batch.CheckProduce(records)
	lacksID := header.ProducerID == -1 && (header.ProducerEpoch > 0 || header.BaseSequence > 0)
	if fault == batch.FaultProducer && header.ProducerID == -1 {
		// Like Kafka, the broker ignores the epoch of a batch without a producer ID. kafkajs and
		// platformatic send 0, and sarama raises it after an error. Stored batches must have -1.
		batch.ClearEpoch(records)
		header, fault = batch.CheckProduce(records)
	}

	if fault == batch.FaultTransactional {
		fault, whole = k.checkTransactional(header, len(records))
		if whole.code != errcode.None {
			return whole
		}
	}

	replica, code := k.server.LocalPartition(topic, p.index)
	switch {
	case code != errcode.None:
		p.rejection = reject(k.notFound(code, topic))
	case k.rejectRepeated(partitionKey{topic: topic.ID, index: p.index}, i, replica):
		// rejectRepeated has set the rejection.
	case topic.Internal():
		p.rejection = reject(errcode.InvalidTopic, errcode.MsgInternalTopic)
	case fault != batch.FaultNone:
		p.rejection = reject(errcode.OfFault(fault), errcode.FaultMessage(fault, header, len(records)))
		if p.rejection.code == errcode.InvalidRecord {
			p.rejection.logStart = replica.Status().LogStart
		}
	case header.Codec() == codecZstd && k.req.Version < zstdVersionMin:
		p.rejection = reject(errcode.UnsupportedCompressionType,
			"zstd requires Produce version 7 or later: use a newer client or another codec")
	default:
		p.identify(topic, header)
		p.rejection = k.checkProducer(p, topic)
		if p.rejection.code == errcode.None {
			status := replica.Status()
			k.checkRecords(p, topic, replica, &status, records, header)
			p.submission.KnownConflicts = k.knownConflicts(i, header)
		}
		if p.rejection.code == errcode.None && lacksID {
			k.logMissingProducerID(topic)
		}
	}
	return rejection{}
}

// logMissingProducerID warns of a client that numbers its batches but has no producer ID. Old versions
// of sarama ignore an error of InitProducerId, and go on as if they were idempotent.
func (k *produceCheck) logMissingProducerID(topic *metadata.Topic) {
	s := k.server
	if suppressed, ok := s.noProducerIDLog.Allow(s.Now()); ok {
		s.Log.Warn("producer sends sequences without a producer ID; its retries can be stored twice",
			"topic", topic.Name, "client_id", loglimit.Text(string(k.clientID)),
			"remote", k.owners.c.nc.RemoteAddr().String(),
			"hint", "restart the producer, and upgrade its client library", "suppressed", suppressed)
	}
}

// checkProducer rejects a batch for a mirror, or with a producer ID that its client may not use.
func (k *produceCheck) checkProducer(p *producedPartition, topic *metadata.Topic) rejection {
	code, text := k.topics.CheckProducer(topic)
	if code == errcode.None {
		return k.owners.check(p)
	}

	if code == errcode.NotLeaderOrFollower { // the mirror may just have been promoted
		k.owners.c.noteFirstSkipped(p.key, p.id)
	}
	return reject(code, text)
}

// checkTransactional continues the validation of a transactional batch that came in size bytes. It
// returns the batch's own fault, and a rejection for the whole request.
func (k *produceCheck) checkTransactional(header batch.Header, size int) (batch.Fault, rejection) {
	if k.transaction == nil {
		const fault = batch.FaultTransactional
		if k.topics.View.HasTransactions() {
			return fault, reject(errcode.OfFault(fault), errcode.FaultMessage(fault, header, size))
		}
		return fault, reject(errcode.TransactionalIDNotAllowed, errcode.MsgNoTransactions)
	}

	fault := header.CheckTransactional()
	if k.closeIfAbandoned(header) {
		return fault, reject(errcode.NotLeaderOrFollower, txn.ErrAbandonedConnection.Error())
	}
	return fault, rejection{}
}

// checkRecords validates the records of a batch with a valid header, and prepares its submission or
// rejection.
func (k *produceCheck) checkRecords(
	p *producedPartition, topic *metadata.Topic, replica request.Partition, status *partition.Status,
	records []byte, header batch.Header,
) {
	// The same pass over the records computes the fingerprints, if the topic has idempotency keys.
	scheme := status.KeyScheme
	if scheme != nil {
		scheme = k.planKeys(p, topic, scheme, header)
	}
	v, err := k.server.ValidateRecords(k.call.meter, records, header, status, scheme)

	p.partition = replica
	p.submission = partition.Submission{
		Batch:        records,
		Header:       v.Header,
		MinTimestamp: v.MinTimestamp,
		Keyless:      v.Keyless,
		Keys:         v.Keys,
		KeySource:    k.req.KeySource,
		Acks:         k.req.Acks,
		Done:         p,
	}
	if header.Transactional() {
		p.submission.Transaction = k.transaction
	}
	k.limitProbes(p, topic)

	switch {
	case err == nil:
		p.compression = status.Compression
		p.plainBytes = v.PlainBytes
		if v.Keyless && status.NeedsKeys {
			k.noteKeyless(p)
		}
	case header.Codec() == 0:
		p.rejection = invalidRecord(err.Error(), status.LogStart)
	default:
		// An invalid compressed batch may be a retry of a stored one: old logs have more
		// formats, and the check can be turned off. Only the partition knows, so the batch is
		// submitted as invalid.
		p.markInvalid(invalidRecord(err.Error(), status.LogStart))
	}
}

// notFound returns the code and message for a partition without a local replica.
func (k *produceCheck) notFound(c errcode.Code, topic *metadata.Topic) (errcode.Code, string) {
	switch {
	case topic == nil && k.topics.Denied:
		return errcode.TopicAuthorizationFailed, k.topics.DenialMessage()
	case c == errcode.NotLeaderOrFollower:
		return c, raftgroup.ErrNotLeader.Error()
	case topic == nil && k.topics.Unconfirmed:
		return errcode.NotLeaderOrFollower, errcode.MsgTopicUnconfirmed
	case topic != nil:
		return c, fmt.Sprintf("topic has %d partitions", len(topic.Partitions))
	case k.req.Version >= request.TopicIDVersionMin:
		return errcode.UnknownTopicID, "topic ID does not exist"
	default:
		return c, "topic does not exist"
	}
}

// expectRetry handles a batch that gets a retriable error because its denial is unconfirmed. If a
// later batch of its producer is allowed, the partition must not take the sequence gap for a loss.
// Only the connection learns of it until then, so that a client without access cannot hold up other
// producers.
func (k *produceCheck) expectRetry(requested wire.ProduceTopic, entry wire.ProducePartition) {
	topic, exists := k.topics.View.ByID(requested.ID)
	if k.req.Version < request.TopicIDVersionMin {
		topic, exists = k.topics.View.ByName(string(requested.Name))
	}

	if header, ok := batch.ParseHeader(entry.Records); ok && exists {
		k.owners.c.noteFirstSkipped(memlimit.Partition{Topic: topic.ID, Index: entry.Index}, header.Identity())
	}
}

// noteFirstSkipped is noteSkipped for a batch that its partition does not hear of. It keeps an earlier
// such batch, where the sequence gap starts.
func (c *connection) noteFirstSkipped(key memlimit.Partition, id batch.Identity) {
	earlier, ok := c.skipped[producerKey{partition: key, producer: id.ID}]
	if !ok || earlier.id.Epoch != id.Epoch || !c.server.Now().Before(earlier.until) {
		c.noteSkipped(&producedPartition{key: key, id: id})
	}
}

// rejectRepeated rejects every occurrence of a partition that the request lists more than once. A
// request has exactly one batch per partition (KIP-98), so their order has no meaning.
func (k *produceCheck) rejectRepeated(key partitionKey, i int, partition request.Partition) bool {
	if len(k.call.partitions) == 1 {
		return false
	}

	first, again := k.seen[key]
	if !again {
		k.seen[key] = i
		return false
	}

	twice := invalidRecord("duplicate partition in request", partition.Status().LogStart)
	k.call.partitions[first].rejection = twice
	k.call.partitions[i].rejection = twice
	return true
}
