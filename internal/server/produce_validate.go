package server

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

const (
	// codecZstd is zstd in the attributes of a batch. Clients that speak less than version 7 cannot read it (KIP-110).
	codecZstd            = 4
	zstdVersionMin int16 = 7
	// batchVersionMin is the first version whose records are batches (KIP-98); those before it carry message sets.
	batchVersionMin int16 = 3
)

// produceCheck looks at a whole Produce request, and refuses what can be refused without asking a partition, before
// any batch of it is submitted.
type produceCheck struct {
	server *Server
	topics request.TopicResolver
	call   *produceCall
	req    wire.ProduceRequest
	// named has the place of each partition seen so far. It stays empty for a request of one partition.
	seen map[partitionKey]int
}

// partitionKey names a partition within a request.
type partitionKey struct {
	topic [16]byte
	index int32
}

func (k *produceCheck) run() {
	whole := validateRequest(&k.req)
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
			p.call, p.index = k.call, entry.Index
			if whole.code == errcode.None {
				whole = k.partition(i, found, entry.Records)
			}
			topic.partitions++
			i++
		}
		k.call.topics = append(k.call.topics, topic)
	}
	if whole.code != errcode.None {
		for i := range k.call.partitions {
			k.call.partitions[i].rejection = whole
		}
	}
}

// refusal is a code and what to tell a person; without a code it is none.
type rejection struct {
	code     errcode.Code
	text     string
	logStart batch.Offset // -1 when not known, or not told with this code
}

func reject(c errcode.Code, text string) rejection {
	return rejection{c, text, -1}
}

// refuseRequest refuses what makes a whole request impossible.
func validateRequest(req *wire.ProduceRequest) rejection {
	switch {
	case req.Version < batchVersionMin:
		return reject(errcode.UnsupportedVersion, "expected record batches, got a message format from before Kafka 0.11: use a newer client")
	case req.TransactionalID != nil:
		return reject(errcode.TransactionalIDNotAllowed, errcode.MsgNoTransactions)
	case req.Acks < -1 || req.Acks > 1:
		return reject(errcode.InvalidRequiredAcks, fmt.Sprintf("acks must be -1 (all), 1 or 0, %d came", req.Acks))
	default:
		return rejection{}
	}
}

// find looks the topic up, by name below version 13 and by id from there on, and keeps what the answer needs of it.
func (t *producedTopic) find(topics *request.TopicResolver, version int16, requested wire.ProduceTopic) *metadata.Topic {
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
	t.name, t.topic = topic.Name, topic
	return topic
}

// partition checks the records for one partition, and prepares their submission or a refusal. What it returns refuses
// the whole request.
func (k *produceCheck) partition(i int, topic *metadata.Topic, records []byte) (whole rejection) {
	p := &k.call.partitions[i]
	header, fault := batch.CheckProduce(records)
	if fault.Class() == batch.ClassTransactional {
		return reject(errcode.TransactionalIDNotAllowed, errcode.MsgNoTransactions)
	}
	replica, code := k.server.LocalPartition(topic, p.index)
	switch {
	case code != errcode.None:
		p.rejection = reject(k.notFound(code, topic))
	case k.rejectDuplicate(partitionKey{topic.ID, p.index}, i, replica):
	case metadata.IsInternal(topic.Name):
		p.rejection = reject(errcode.InvalidTopic, errcode.MsgInternalTopic)
	case fault != batch.FaultNone:
		p.rejection = reject(errcode.OfFault(fault), errcode.FaultMessage(fault, header, len(records)))
		if p.rejection.code == errcode.InvalidRecord {
			p.rejection.logStart = replica.Status().LogStart
		}
	case header.Codec() == codecZstd && k.req.Version < zstdVersionMin:
		p.rejection = reject(errcode.UnsupportedCompressionType, "expected version 7 of Produce or a newer one for zstd: use a newer client, or another compression")
	default:
		header, oldest, err := k.server.ValidateRecords(records, header)
		if err != nil {
			p.rejection = rejection{errcode.InvalidRecord, err.Error(), replica.Status().LogStart}
			break
		}
		p.partition = replica
		p.submission = partition.Submission{Batch: records, Header: header, MinTimestamp: oldest, Acks: k.req.Acks, Done: p}
	}
	return rejection{}
}

// missing is the code and the text for a partition that is not there.
func (k *produceCheck) notFound(c errcode.Code, topic *metadata.Topic) (errcode.Code, string) {
	switch {
	case c == errcode.NotLeaderOrFollower:
		return c, raftgroup.ErrNotLeader.Error()
	case topic == nil && k.topics.Unconfirmed:
		return errcode.NotLeaderOrFollower, errcode.MsgTopicUnconfirmed
	case topic != nil:
		return c, fmt.Sprintf("the topic has %d partitions", len(topic.Partitions))
	case k.req.Version >= request.TopicIDVersionMin:
		return errcode.UnknownTopicID, "no topic has this id"
	default:
		return c, "no topic has this name"
	}
}

// again refuses a partition that the request names more than once, at each place where it does: it has exactly one
// batch for a partition (KIP-98), and which of them came first means nothing.
func (k *produceCheck) rejectDuplicate(key partitionKey, i int, partition request.Partition) bool {
	if len(k.call.partitions) == 1 {
		return false
	}
	first, again := k.seen[key]
	if !again {
		k.seen[key] = i
		return false
	}
	twice := rejection{errcode.InvalidRecord, "the request names this partition more than once", partition.Status().LogStart}
	k.call.partitions[first].rejection = twice
	k.call.partitions[i].rejection = twice
	return true
}
