package admin

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// Metadata handles Metadata v0-13. It returns the brokers, and the topics requested by name or ID,
// or all. A missing topic is created if both the client and the config allow it, and is then
// returned with ready leaders. Duplicates get one row, so that a request cannot inflate the
// response.
func (h *Handler) Metadata(c *request.Call, req *kmsg.MetadataRequest) error {
	listRows, guard := h.metadataRows(c, req), c.Guard(c.Ctx)
	brokers := c.Brokers()
	withCorrupt := wire.RequestsCorruptReplicas(req)
	size := metadataSize(brokers, listRows())
	if withCorrupt {
		size += corruptReplicasSize(listRows())
	}
	withGrowth := wire.RequestsGrowth(req)
	if withGrowth {
		size += growthSize(listRows())
	}
	withKeys, _ := wire.RequestsKeySources(req)
	if withKeys {
		size += len(listRows()) * wire.KeySourceBytes
	}
	withVersion := wire.RequestsClusterVersion(req)
	if withVersion {
		size += wire.ClusterVersionBytes
	}
	hides := wire.HasHidden(&req.UnknownTags) && hidesTopics(&guard)
	if hides {
		size += wire.HiddenBytes
	}
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrMetadataResponse()
		if hides {
			wire.SetHidden(&resp.UnknownTags)
		}
		if withVersion {
			wire.SetClusterVersion(resp, uint16(h.Node.Topics().Version()))
		}
		clusterID := h.Node.ClusterID()
		// any node accepts controller requests
		resp.ClusterID, resp.ControllerID = &clusterID, h.Node.NodeID()
		if req.IncludeClusterAuthorizedOperations {
			resp.AuthorizedOperations = guard.Operations(acl.Cluster)
		}
		rows := listRows()
		resp.Topics = make([]kmsg.MetadataResponseTopic, len(rows))
		for i, row := range rows {
			resp.Topics[i] = h.describeTopic(c, row)
			if withCorrupt {
				h.addCorruptReplicas(row.topic, resp.Topics[i].Partitions)
			}
			if withGrowth {
				addGrowth(row.topic, resp.Topics[i].Partitions)
			}
			if withKeys && row.topic != nil {
				keys := settings.TopicKeys(row.topic.Settings)
				wire.SetKeySource(&resp.Topics[i], wire.KeySource{By: keys.Source(), Header: keys.Header, IgnoreCase: keys.IgnoreCase})
			}
			// As in Kafka, a missing topic has them too, unless it is denied or was requested by ID.
			if req.IncludeTopicAuthorizedOperations && (row.topic != nil || row.id == [16]byte{} && row.name != nil && row.code != errcode.TopicAuthorizationFailed) {
				resp.Topics[i].AuthorizedOperations = guard.Operations(acl.Topic(*resp.Topics[i].Topic))
			}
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

// metadataRow is a topic to describe, or an error.
type metadataRow struct {
	topic *metadata.Topic
	// If topic is nil: the requested name or ID, and the error.
	name *string
	id   [16]byte
	code errcode.Code
}

// metadataSize returns an upper bound on the encoded size of the response.
func metadataSize(brokers []metadata.Broker, rows []metadataRow) int {
	// upper bounds on the fixed parts
	const response, broker, topic, partition, replica = 64, 32, 40, 40, 4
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

// corruptReplicasSize returns an upper bound on what addCorruptReplicas adds to the response.
func corruptReplicasSize(rows []metadataRow) (size int) {
	for _, row := range rows {
		for i := 0; row.topic != nil && i < len(row.topic.Partitions); i++ {
			size += wire.CorruptReplicasBytes + 4*len(row.topic.Partitions[i].Replicas)
		}
	}
	return size
}

// addCorruptReplicas attaches the corrupt replicas to the response rows of a topic's partitions.
func (h *Handler) addCorruptReplicas(topic *metadata.Topic, partitions []kmsg.MetadataResponseTopicPartition) {
	for i := range partitions {
		wire.SetCorruptReplicas(&partitions[i], h.Node.Leadership(topic, partitions[i].Partition).Corrupt)
	}
}

// growthSize returns an upper bound on what addGrowth adds to the response.
func growthSize(rows []metadataRow) (size int) {
	for _, row := range rows {
		if row.topic != nil {
			size += wire.GrowthBytes * len(row.topic.Partitions)
		}
	}
	return size
}

// addGrowth marks the response rows of a topic's partitions that will get more replicas.
func addGrowth(topic *metadata.Topic, partitions []kmsg.MetadataResponseTopicPartition) {
	for i := range partitions {
		p := topic.Partitions[partitions[i].Partition]
		wire.SetGrowth(&partitions[i], wire.Growth{To: p.GrowsTo(), WithCluster: p.Provisional() && p.GrowsTo() == 0})
	}
}

// metadataRows resolves the requested topics, auto-creating them if allowed. It returns a function,
// so that a request for all topics holds no rows while it waits for memory.
func (h *Handler) metadataRows(c *request.Call, req *kmsg.MetadataRequest) func() []metadataRow {
	if all := req.Topics == nil || c.Version() == 0 && len(req.Topics) == 0; all {
		guard := c.Guard(c.Ctx)
		return func() []metadataRow { return allRows(&guard) }
	}
	ctx, cancel := h.ChangeContext(c, 0)
	defer cancel()
	find := c.Resolver(ctx)
	if _, confirmed := wire.RequestsKeySources(req); confirmed {
		find = c.ConfirmedResolver(ctx)
	}
	rows := make([]metadataRow, 0, len(req.Topics))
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
			rows = append(rows, metadataByName(&find, requested.Topic))
		}
	}
	// Before v4 a client could not opt out of auto-creation.
	if !h.Config.NoAutoCreateTopics && (req.AllowAutoTopicCreation || c.Version() < 4) {
		h.autoCreate(ctx, c, &find.Guard, rows)
	}
	return func() []metadataRow { return rows }
}

// allRows returns the topics that the client may describe.
func allRows(guard *request.Guard) []metadataRow {
	topics := slices.DeleteFunc(guard.View.All(), func(t *metadata.Topic) bool { return !guard.ListsTopic(t.Name) })
	rows := make([]metadataRow, len(topics))
	for i, topic := range topics {
		rows[i] = metadataRow{topic: topic, name: &topic.Name}
	}
	return rows
}

// hidesTopics reports whether allRows leaves out a topic that is not internal. Hardly any user may
// describe the internal ones.
func hidesTopics(guard *request.Guard) bool {
	return slices.ContainsFunc(guard.View.All(), func(t *metadata.Topic) bool { return !t.Internal() && !guard.ListsTopic(t.Name) })
}

// metadataByID resolves a topic by ID, which is supported from v12 (KIP-516).
func metadataByID(find *request.TopicResolver, version int16, requested *kmsg.MetadataRequestTopic) metadataRow {
	if version < 12 {
		row := metadataRow{id: requested.TopicID, name: requested.Topic, code: errcode.InvalidRequest}
		if row.name == nil {
			row.name = new(string) // not nullable before v12
		}
		return row
	}
	topic := find.ByID(requested.TopicID)
	return metadataRow{topic: topic, id: requested.TopicID, code: find.NotFoundCode(errcode.UnknownTopicID, errcode.LeaderNotAvailable)}
}

func metadataByName(find *request.TopicResolver, name *string) metadataRow {
	if metadata.CheckTopicName(*name) != nil && find.ListsTopic(*name) {
		return metadataRow{name: name, code: errcode.InvalidTopic}
	}
	row := metadataRow{topic: find.ByName(*name), name: name}
	row.code = find.NotFoundCode(errcode.UnknownTopicOrPartition, errcode.LeaderNotAvailable)
	return row
}

// autoCreate creates the topics that were requested by name and are known not to exist. Those
// beyond the request's or the client's quota are created when the client retries, and so are those
// that remain after half the timeout: franz-go does not wait for all of it.
func (h *Handler) autoCreate(ctx context.Context, c *request.Call, guard *request.Guard, rows []metadataRow) {
	var quota creationQuota
	var missing []*metadataRow
	for i := range rows {
		if row := &rows[i]; row.topic == nil && row.code == errcode.UnknownTopicOrPartition {
			if metadata.TraitsOf(*row.name).NoAutoCreate {
				continue // a consumer that starts early must not take the name
			}
			if guard.View.DeletedWithKeys(*row.name) {
				continue // its producers would go on, and the new topic would store each of their resends
			}
			if !guard.AuthorizeEither(acl.Create, acl.Topic(*row.name), acl.Create) {
				row.code = guard.DenialCode(errcode.TopicAuthorizationFailed, errcode.LeaderNotAvailable)
				continue
			}
			row.code = errcode.LeaderNotAvailable
			if quota.takeTopic() && quota.takePartitions(int(h.Config.NumPartitions)) && c.AdmitAutoCreation() {
				missing = append(missing, row)
			}
		}
	}
	starting, cancel := context.WithTimeout(ctx, h.Config.AutoCreateTimeout/2)
	defer cancel()
	request.Parallel(len(missing), func(i int) {
		if starting.Err() != nil {
			return
		}
		row := missing[i]
		_, err := h.Node.CreateTopic(ctx, request.NewTopic{Name: *row.name, Partitions: h.Config.NumPartitions, Replication: -1}, false)
		row.topic, _ = h.Node.Topics().ByName(*row.name) // created by this request or a concurrent one
		row.code = autoCreateCode(err)
	})
	for _, row := range missing {
		if row.topic != nil {
			c.AuditChange(acl.Topic(*row.name).String(), "auto-creation", errcode.None)
		}
	}
}

// autoCreateCode returns the code for a topic that could not be auto-created.
func autoCreateCode(err error) errcode.Code {
	switch code, _ := errcode.Of(err); code {
	case errcode.InvalidTopic, errcode.InvalidPartitions, errcode.InvalidReplicationFactor:
		return code
	default:
		return errcode.LeaderNotAvailable // creation may still complete, and the client retries
	}
}

// initialLeaderEpoch is the first term of every partition, and the lowest leader epoch reported. A
// client would take -1 for an epoch that goes backward and stop detecting truncation.
const initialLeaderEpoch = 1

// describeTopic builds the response row for a topic.
func (h *Handler) describeTopic(c *request.Call, r metadataRow) kmsg.MetadataResponseTopic {
	row := kmsg.NewMetadataResponseTopic()
	topic := r.topic
	if topic == nil {
		row.Topic, row.TopicID, row.ErrorCode = r.name, r.id, int16(r.code)
		return row
	}
	row.Topic, row.TopicID, row.IsInternal = &topic.Name, topic.ID, topic.Internal()
	row.Partitions = make([]kmsg.MetadataResponseTopicPartition, len(topic.Partitions))
	for i := range topic.Partitions {
		row.Partitions[i] = h.describePartition(c, topic, int32(i))
	}
	return row
}

// describePartition returns a partition's leader and ISR as known to this node. A leaderless
// partition has an error code, so that clients choose another partition if they can and wait
// otherwise. A node without the client's listener is offline to that client.
func (h *Handler) describePartition(c *request.Call, topic *metadata.Topic, index int32) kmsg.MetadataResponseTopicPartition {
	known := h.Node.Leadership(topic, index)
	p := kmsg.NewMetadataResponseTopicPartition()
	p.Partition, p.Replicas, p.ISR = index, topic.Partitions[index].Replicas, known.InSync
	p.Leader, p.LeaderEpoch = known.Leader, max(known.Epoch, initialLeaderEpoch)
	if !known.Ready {
		p.ErrorCode, p.Leader = int16(errcode.LeaderNotAvailable), -1
	} else if h.LacksListener(p.Leader, c.Session.Listener) {
		p.ErrorCode, p.Leader = int16(missingListenerCode(c.Version())), -1
	}
	here, ok := h.Node.Partition(topic.ID, index)
	for _, node := range p.Replicas {
		if node != p.Leader && (!h.Node.Up(node) || slices.Contains(known.Offline, node) || h.LacksListener(node, c.Session.Listener)) ||
			ok && node == h.Node.NodeID() && here.Status().Offline != nil {
			p.OfflineReplicas = append(p.OfflineReplicas, node)
		}
	}
	return p
}

// missingListenerCode returns the code for a leader without the client's listener. Clients that
// send Metadata below v6 do not know LISTENER_NOT_FOUND.
func missingListenerCode(version int16) errcode.Code {
	if version < 6 {
		return errcode.LeaderNotAvailable
	}
	return errcode.ListenerNotFound
}

// unlistAfter is how long a broker must be down before Metadata omits it, like Kafka's
// broker.session.timeout.ms. The delay matters during startup and elections: a client may know a
// newer leader than this node does, and sarama fails records if that leader is not listed.
const unlistAfter = 9 * time.Second

// CountDownBrokers updates how long each unavailable broker has been down. It must be called once
// per request.Tick.
func (h *Handler) CountDownBrokers() {
	before, now := *h.downTicks.Load(), make(map[int32]int64)
	for _, b := range h.Node.Brokers() {
		if !h.Node.Up(b.ID) {
			now[b.ID] = before[b.ID] + 1
		}
	}
	h.downTicks.Store(&now)
}

// listedBrokers returns the brokers to include in a Metadata response. As in Kafka, brokers that
// stay down are omitted, because tools query every listed broker and would wait for them. A broker
// that the response names as a leader is kept. If this node cannot see a majority, all are kept: it
// may be the partitioned one, and its clients must not forget the others.
func (h *Handler) listedBrokers(brokers []metadata.Broker, topics []kmsg.MetadataResponseTopic) []metadata.Broker {
	leads := func(node int32) bool {
		return slices.ContainsFunc(topics, func(t kmsg.MetadataResponseTopic) bool {
			return slices.ContainsFunc(t.Partitions, func(p kmsg.MetadataResponseTopicPartition) bool { return p.Leader == node })
		})
	}
	down := func(b metadata.Broker) bool { return !h.Node.Up(b.ID) }
	if up := slices.DeleteFunc(slices.Clone(brokers), down); len(up) <= len(brokers)/2 {
		return brokers
	}
	downTicks := *h.downTicks.Load()
	return slices.DeleteFunc(slices.Clone(brokers), func(b metadata.Broker) bool {
		return down(b) && downTicks[b.ID] >= request.Ticks(unlistAfter) && !leads(b.ID)
	})
}
