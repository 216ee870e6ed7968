package admin

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// metadata answers Metadata, version 0 to 13: the brokers, and topics by name or by id, or all. A topic that does not
// exist is created when both the client and the settings allow it, and then described as it is: every partition of it
// has a ready leader. Each topic is described once, however often it is asked for, so that the size of the response
// follows from the topics and not from the request.
func (h *Handler) Metadata(c *request.Call, req *kmsg.MetadataRequest) error {
	rows := h.metadataRows(c, req)
	brokers := h.Node.Brokers()
	return c.Reply(metadataSize(brokers, rows), func() kmsg.Response {
		resp := kmsg.NewPtrMetadataResponse()
		clusterID := h.Node.ClusterID()
		resp.ClusterID, resp.ControllerID = &clusterID, h.Node.NodeID() // any node takes what a controller does
		resp.Topics = make([]kmsg.MetadataResponseTopic, len(rows))
		for i := range rows {
			resp.Topics[i] = h.describeTopic(rows[i])
		}
		for _, b := range h.listedBrokers(brokers, resp.Topics) {
			broker := kmsg.NewMetadataResponseBroker()
			broker.NodeID, broker.Host, broker.Port = b.ID, b.Host, b.Port
			if b.Rack != "" {
				broker.Rack = &b.Rack
			}
			resp.Brokers = append(resp.Brokers, broker)
		}
		return resp
	})
}

// metadataRow is a topic to be described, or why that is not possible.
type metadataRow struct {
	topic *metadata.Topic
	// Without a topic: as it was asked for.
	name *string
	id   [16]byte
	code errcode.Code
}

// metadataSize is at least what the response has on the wire.
func metadataSize(brokers []metadata.Broker, rows []metadataRow) int {
	const response, broker, topic, partition, replica = 64, 32, 40, 40, 4 // more than the fixed parts of each
	size := response
	for i := range brokers {
		size += broker + len(brokers[i].Host) + len(brokers[i].Rack)
	}
	for i := range rows {
		size += topic
		switch row := &rows[i]; {
		case row.topic != nil:
			size += len(row.topic.Name)
			for j := range row.topic.Partitions {
				size += partition + 3*replica*len(row.topic.Partitions[j].Replicas)
			}
		case row.name != nil:
			size += len(*row.name)
		}
	}
	return size
}

// metadataRows finds what a request asks for, and creates what may be created.
func (h *Handler) metadataRows(c *request.Call, req *kmsg.MetadataRequest) (rows []metadataRow) {
	if all := req.Topics == nil || c.Version() == 0 && len(req.Topics) == 0; all {
		for _, topic := range h.Node.Topics().All() {
			rows = append(rows, metadataRow{topic: topic})
		}
		return rows
	}
	// Before version 4 a client could not say that it does not want topics created.
	create := !h.Config.NoAutoCreateTopics && (req.AllowAutoTopicCreation || c.Version() < 4)
	ctx, cancel := h.ChangeContext(c, 0)
	defer cancel()
	find := h.Resolver(ctx)
	names, ids := make(map[string]struct{}), make(map[[16]byte]struct{})
	for i := range req.Topics {
		requested := &req.Topics[i]
		if requested.Topic == nil || requested.TopicID != [16]byte{} {
			if _, again := ids[requested.TopicID]; !again {
				ids[requested.TopicID] = struct{}{}
				rows = append(rows, metadataByID(&find, c.Version(), requested))
			}
		} else if _, again := names[*requested.Topic]; !again {
			names[*requested.Topic] = struct{}{}
			rows = append(rows, h.metadataByName(&find, requested.Topic, create))
		}
	}
	return rows
}

// metadataByID finds a topic that is asked for by its id, which is possible from version 12 on (KIP-516).
func metadataByID(find *request.TopicResolver, version int16, requested *kmsg.MetadataRequestTopic) metadataRow {
	if version < 12 {
		row := metadataRow{id: requested.TopicID, name: requested.Topic, code: errcode.InvalidRequest}
		if row.name == nil {
			row.name = new(string) // not nullable before version 12
		}
		return row
	}
	topic := find.ByID(requested.TopicID)
	return metadataRow{topic: topic, id: requested.TopicID, code: find.NotFoundCode(errcode.UnknownTopicID, errcode.LeaderNotAvailable)}
}

func (h *Handler) metadataByName(find *request.TopicResolver, name *string, create bool) metadataRow {
	if metadata.CheckTopicName(*name) != nil {
		return metadataRow{name: name, code: errcode.InvalidTopic}
	}
	row := metadataRow{topic: find.ByName(*name), name: name}
	row.code = find.NotFoundCode(errcode.UnknownTopicOrPartition, errcode.LeaderNotAvailable)
	if row.topic == nil && create && !find.Unconfirmed {
		_, err := h.Node.CreateTopic(find.Ctx, request.NewTopic{Name: *name, Partitions: h.Config.NumPartitions, Replication: -1}, false)
		row.topic, _ = h.Node.Topics().ByName(*name) // created here, or by another client meanwhile
		row.code = autoCreateCode(err)
	}
	return row
}

// autoCreateCode is the code of a topic that could not be created.
func autoCreateCode(err error) errcode.Code {
	switch code, _ := errcode.Of(err); code {
	case errcode.InvalidTopic, errcode.InvalidPartitions, errcode.InvalidReplicationFactor:
		return code
	default:
		return errcode.LeaderNotAvailable // it may come yet: the client asks again
	}
}

// epochAtBirth is the term with which every partition's log begins, and so the least leader epoch that is told. It is
// never -1: a client would take that for an epoch that goes backwards, and stop noticing truncations.
const initialLeaderEpoch = 1

// describe says what there is of a topic.
func (h *Handler) describeTopic(r metadataRow) kmsg.MetadataResponseTopic {
	row := kmsg.NewMetadataResponseTopic()
	topic := r.topic
	if topic == nil {
		row.Topic, row.TopicID, row.ErrorCode = r.name, r.id, int16(r.code)
		return row
	}
	row.Topic, row.TopicID, row.IsInternal = &topic.Name, topic.ID, metadata.IsInternal(topic.Name)
	row.Partitions = make([]kmsg.MetadataResponseTopicPartition, len(topic.Partitions))
	for i := range topic.Partitions {
		row.Partitions[i] = h.describePartition(topic, int32(i))
	}
	return row
}

// describePartition says who leads, by what this node knows, and which replicas are in sync. A partition without a leader tells
// so by an error, so that clients that may choose a partition choose another one, and the rest wait.
func (h *Handler) describePartition(topic *metadata.Topic, index int32) kmsg.MetadataResponseTopicPartition {
	known := h.Node.Leadership(topic, index)
	p := kmsg.NewMetadataResponseTopicPartition()
	p.Partition, p.Replicas, p.ISR = index, topic.Partitions[index].Replicas, known.InSync
	p.Leader, p.LeaderEpoch = known.Leader, max(known.Epoch, initialLeaderEpoch)
	if !known.Ready {
		p.ErrorCode, p.Leader = int16(errcode.LeaderNotAvailable), -1
	}
	here, ok := h.Node.Partition(topic.ID, index)
	for _, node := range p.Replicas {
		if node != p.Leader && !h.Node.Up(node) || ok && node == h.Node.NodeID() && here.Status().Offline != nil {
			p.OfflineReplicas = append(p.OfflineReplicas, node)
		}
	}
	return p
}
