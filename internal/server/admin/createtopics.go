package admin

import (
	"context"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// CreateTopics handles CreateTopics v0-7. Topics are created independently and concurrently. A
// topic reported as created has a ready leader for every partition. A duplicate topic gets one row.
func (h *Handler) CreateTopics(c *request.Call, req *kmsg.CreateTopicsRequest) error {
	ctx, cancel := h.ChangeContext(c, req.TimeoutMillis)
	defer cancel()
	creations := listCreations(req)
	check := h.newCreationCheck(c.ConfirmedResolver(ctx))
	for i := range creations {
		if t := &creations[i]; t.code == errcode.None {
			t.code, t.text = check.check(t)
			if t.code == errcode.None && !req.ValidateOnly && !c.AdmitMutation(int(t.spec.Partitions)) {
				t.code, t.text = errcode.ThrottlingQuotaExceeded, request.MsgMutationQuota
			}
		}
	}
	request.Parallel(len(creations), func(i int) { creations[i].execute(ctx, h, req.ValidateOnly) })
	configs := newCreatedConfigs(h.layers(h.Node.Topics()), c.Version())
	const response, row = 16, 48 // upper bounds on the fixed parts
	size := response
	for i := range creations {
		t := &creations[i]
		if size += row + len(t.requested.Topic) + len(t.text); t.code == errcode.None {
			size += configs.size(t.spec.Settings)
		}
	}
	resp := kmsg.NewPtrCreateTopicsResponse()
	return request.ReplyRows(c, size, resp, &resp.Topics, len(creations), func(i int) kmsg.CreateTopicsResponseTopic {
		return creations[i].row(configs, check.find.Allows(acl.DescribeConfigs, acl.Topic(creations[i].requested.Topic)))
	})
}

// topicCreation is the request to create one topic.
type topicCreation struct {
	requested *kmsg.CreateTopicsRequestTopic
	spec      request.NewTopic // after execute, with the actual replication factor
	id        [16]byte         // zero unless created
	code      errcode.Code
	text      string
}

// listCreations returns one creation per topic name, and rejects those that are listed repeatedly.
func listCreations(req *kmsg.CreateTopicsRequest) []topicCreation {
	place := make(map[string]int, len(req.Topics))
	creations := make([]topicCreation, 0, len(req.Topics))
	for i := range req.Topics {
		requested := &req.Topics[i]
		if first, again := place[requested.Topic]; again {
			creations[first].code, creations[first].text = errcode.InvalidRequest, "duplicate topic in request"
			continue
		}
		place[requested.Topic] = len(creations)
		creations = append(creations, topicCreation{requested: requested})
	}
	return creations
}

// creationCheck validates the topics of one request, in order.
type creationCheck struct {
	h       *Handler
	find    request.TopicResolver
	quota   creationQuota
	configs configParser
	names   map[string]string // of the accepted topics, by the name with '.' replaced by '_'
}

func (h *Handler) newCreationCheck(find request.TopicResolver) *creationCheck {
	return &creationCheck{h: h, find: find, names: make(map[string]string), configs: configParser{layers: h.layers}}
}

// check sets t.spec or returns an error. An existing topic is reported as such whatever else is
// wrong, as in Kafka: applications create their topics at each start and ignore only that error.
func (k *creationCheck) check(t *topicCreation) (errcode.Code, string) {
	name := t.requested.Topic
	if !k.find.AuthorizeTopic(name) {
		return topicDenial(&k.find.Guard)
	}
	if k.find.ByName(name) != nil {
		return errcode.TopicAlreadyExists, fmt.Sprintf("topic already exists: %q", name)
	}
	if !k.quota.takeTopic() {
		return errcode.PolicyViolation, msgOverQuota
	}
	if err := metadata.CheckTopicName(name); err != nil {
		return errcode.InvalidTopic, k.h.ErrorMessage(errcode.InvalidTopic, err)
	}
	code, err := k.validate(t)
	switch {
	case err != nil && k.find.Unconfirmed: // for a valid topic, the node waits until it can confirm
		return errcode.RequestTimedOut, errcode.MsgTopicUnconfirmed
	case err != nil:
		return code, errcode.Bound(err.Error())
	case !k.quota.takePartitions(int(t.spec.Partitions)):
		return errcode.PolicyViolation, msgOverQuota
	}
	k.names[strings.ReplaceAll(name, ".", "_")] = name
	return errcode.None, ""
}

// validate sets t.spec. It checks the name, the configs and the placement, in Kafka's order.
func (k *creationCheck) validate(t *topicCreation) (errcode.Code, error) {
	name := t.requested.Topic
	if err := metadata.CheckReserved(name); err != nil {
		return errcode.InvalidTopic, err
	}
	if err := k.find.View.CheckNewTopic(name); err != nil && !k.find.Unconfirmed {
		return errcode.InvalidTopic, err
	}
	if other, ok := k.names[strings.ReplaceAll(name, ".", "_")]; ok {
		return errcode.InvalidTopic, fmt.Errorf("%w: %q differs from %q in this request only in '.' and '_'", metadata.ErrInvalidName, name, other)
	}
	own, err := k.configs.topicSettings(t.requested.Configs, k.find.View)
	if err != nil {
		return errcode.InvalidConfig, err
	}
	spec, code, err := k.h.checkPlacement(t.requested)
	spec.Name, spec.Settings = name, own
	t.spec = spec
	return code, err
}

// execute creates or validates the topic unless the creation was rejected.
func (t *topicCreation) execute(ctx context.Context, h *Handler, validateOnly bool) {
	if t.code != errcode.None {
		return
	}
	topic, err := h.Node.CreateTopic(ctx, t.spec, validateOnly)
	if err != nil {
		t.code, t.text = h.changeFailure(err, "the topic may still be created: retry to find out")
		return
	}
	t.spec.Replication = int16(len(topic.Partitions[0].Replicas))
	t.spec.Settings = topic.Settings // which decide the topic's default placement
	if !validateOnly {
		t.id = topic.ID
	}
}

// row returns the topic's part of the response. describable says whether the client may see its
// configs (KIP-525).
func (t *topicCreation) row(configs *createdConfigs, describable bool) kmsg.CreateTopicsResponseTopic {
	row := kmsg.NewCreateTopicsResponseTopic()
	row.Topic, row.ErrorCode = t.requested.Topic, int16(t.code)
	if t.code != errcode.None {
		row.ErrorMessage, row.NumPartitions, row.ReplicationFactor = &t.text, -1, -1
		return row
	}
	row.TopicID = t.id
	if !describable {
		row.ConfigErrorCode, row.NumPartitions, row.ReplicationFactor = int16(errcode.TopicAuthorizationFailed), -1, -1
		return row
	}
	row.NumPartitions, row.ReplicationFactor = t.spec.Partitions, t.spec.Replication
	row.Configs = configs.of(t.spec.Settings)
	return row
}

// createdConfigs builds the config rows of a CreateTopics response. The zero value builds none.
type createdConfigs struct {
	describer  *describer
	common     []kmsg.CreateTopicsResponseTopicConfig // for topics without overrides
	commonSize int
}

// createdConfigFixed is an upper bound on the fixed part of a config row.
const createdConfigFixed = 16

func newCreatedConfigs(layers settings.Layers, version int16) *createdConfigs {
	if version < 5 { // the response has no configs
		return &createdConfigs{}
	}
	c := &createdConfigs{describer: newDescriber(layers, false, false)}
	c.common = c.of(nil)
	for _, config := range c.common {
		c.commonSize += createdConfigFixed + len(config.Name) + len(*config.Value)
	}
	return c
}

// size returns an upper bound on the encoded size of the result of of, without building it.
func (c *createdConfigs) size(own map[string]string) int {
	size := c.commonSize
	for _, value := range own {
		size += createdConfigFixed + len(value)
	}
	return size
}

func (c *createdConfigs) of(own map[string]string) []kmsg.CreateTopicsResponseTopicConfig {
	if c.describer == nil || len(own) == 0 && c.common != nil {
		return c.common
	}
	all := c.describer.ofTopic(own, nil)
	rows := make([]kmsg.CreateTopicsResponseTopicConfig, len(all))
	for i := range all {
		rows[i] = kmsg.NewCreateTopicsResponseTopicConfig()
		rows[i].Name, rows[i].Value, rows[i].Source = all[i].Name, all[i].Value, int8(all[i].Source)
	}
	return rows
}

// checkPlacement returns the requested partition count and replication factor, or the replica
// assignment. -1 selects the default in every version: KIP-464 introduced it in v4, but Kafka
// brokers accept it earlier and kafkajs sends it in v3. The node checks that the brokers exist.
func (h *Handler) checkPlacement(requested *kmsg.CreateTopicsRequestTopic) (request.NewTopic, errcode.Code, error) {
	partitions, replication := requested.NumPartitions, requested.ReplicationFactor
	if len(requested.ReplicaAssignment) > 0 {
		if partitions != -1 || replication != -1 {
			return request.NewTopic{}, errcode.InvalidRequest, fmt.Errorf("partition count and replication factor must be -1 with a replica assignment, got %d and %d", partitions, replication)
		}
		assignment, err := orderAssignment(requested.ReplicaAssignment)
		return request.NewTopic{Partitions: int32(len(assignment)), Replication: -1, Assignment: assignment}, errcode.InvalidReplicaAssignment, err
	}
	if replication < 1 && replication != -1 {
		return request.NewTopic{}, errcode.InvalidReplicationFactor, fmt.Errorf("invalid replication factor %d: must be at least 1", replication)
	}
	switch {
	case partitions == -1:
		partitions = h.Config.NumPartitions
	case partitions < 1:
		return request.NewTopic{}, errcode.InvalidPartitions, fmt.Errorf("invalid partition count %d: must be at least 1", partitions)
	}
	return request.NewTopic{Partitions: partitions, Replication: replication}, errcode.None, nil
}

// orderAssignment sorts a replica assignment by partition. It must list each of 0 to n-1 once.
func orderAssignment(rows []kmsg.CreateTopicsRequestTopicReplicaAssignment) ([][]int32, error) {
	assignment, seen := make([][]int32, len(rows)), make([]bool, len(rows))
	for _, a := range rows {
		if a.Partition < 0 || int(a.Partition) >= len(rows) || seen[a.Partition] {
			return nil, fmt.Errorf("replica assignment must list each partition from 0 to %d once, got %d", len(rows)-1, a.Partition)
		}
		assignment[a.Partition], seen[a.Partition] = a.Replicas, true
	}
	return assignment, nil
}

// newTopicsMax limits the topics that one request creates or validates. Each returns all its
// configs, which take a hundred times the bytes of the request.
const newTopicsMax = 20_000

var msgOverQuota = fmt.Sprintf("one request creates at most %d topics and %d partitions: send the rest in another", newTopicsMax, metadata.PartitionsMax)

// creationQuota counts what one request creates or validates. Without it, a few bytes for each
// topic would make the node assign replicas for 10,000 partitions each.
type creationQuota struct{ topics, partitions int }

// takeTopic reports whether the request may create one more topic.
func (q *creationQuota) takeTopic() bool {
	q.topics++
	return q.topics <= newTopicsMax
}

// takePartitions reports whether the request may add n partitions to a topic. An invalid n passes,
// since the node rejects it at once with the better error.
func (q *creationQuota) takePartitions(n int) bool {
	if n < 1 || n > metadata.PartitionsPerTopicMax {
		return true
	}
	q.partitions += n
	return q.partitions <= metadata.PartitionsMax
}
