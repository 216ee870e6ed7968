package api

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

const cleanupPolicySetting = "cleanup.policy"

type topicList struct {
	Topics   []listedTopic `json:"topics"`
	Total    int           `json:"total"`
	Hidden   bool          `json:"hidden_topics,omitempty"`
	Warnings []string      `json:"warnings,omitempty"`
}

type listedTopic struct {
	Topic             string  `json:"topic"`
	PartitionCount    int     `json:"partition_count"`
	ReplicationFactor int     `json:"replication_factor"`
	Leaderless        int     `json:"leaderless"`
	UnderReplicated   int     `json:"under_replicated"`
	Bytes             *int64  `json:"bytes"`
	DedupBy           *string `json:"dedup_by"`
	DedupScope        string  `json:"dedup_scope,omitempty"`
	CleanupPolicy     *string `json:"cleanup_policy"`

	Activity *topicActivity `json:"activity,omitempty"`
}

var topicOrders = orders[listedTopic]{
	"bytes": func(t listedTopic) *int64 { return t.Bytes },
	"lag":   func(t listedTopic) *int64 { return t.Activity.MaxLag },
}

// listTopics gets the names of all topics, but the other values only for the page, unless they
// decide the order.
func listTopics(c *call) (any, error) {
	l, listErr := parseListing(c, topicOrders)
	internal, internalErr := c.boolParam("internal")
	activity, err := c.boolParam("activity")
	if err = cmp.Or(listErr, internalErr, err); err != nil {
		return nil, err
	}
	req := kmsg.NewPtrMetadataRequest()
	wire.SetHidden(&req.UnknownTags)
	resp, err := req.RequestWith(c.ctx, c.local())
	if err != nil {
		return nil, fmt.Errorf("list topics: %w", err)
	}
	found := slices.DeleteFunc(resp.Topics, func(t kmsg.MetadataResponseTopic) bool {
		return t.IsInternal && !internal || !l.matches(*t.Topic)
	})
	slices.SortFunc(found, func(a, b kmsg.MetadataResponseTopic) int { return strings.Compare(*a.Topic, *b.Topic) })
	wanted := found
	if l.value == nil {
		wanted = paged(l.page, found)
	}
	details := make([]kadm.TopicDetail, len(wanted))
	for i, t := range wanted {
		details[i] = topicDetail(t)
	}

	// The two parts run at once, so that an unreachable node is waited for only once.
	var missing, missingActivity adminclient.Failures
	var activities map[string]*topicActivity
	var wg panics.Group
	if (activity || c.query.Get("sort") == "lag") && len(details) > 0 {
		own := *c // for the reasons of withOwnClient
		if own.client, err = newClient(c.api.cfg, c.caller); err != nil {
			return nil, err
		}
		defer own.client.Close()
		wg.Go(func() { activities = own.topicActivities(details, &missingActivity) })
	}
	rows := c.summarizeTopics(details, &missing)
	wg.Wait()
	for i := range rows {
		rows[i].Activity = activities[rows[i].Topic]
	}
	if l.value != nil {
		rows = l.sortedPage(rows)
	}
	return topicList{rows, len(found), wire.HasHidden(&resp.UnknownTags), warnings(errors.Join(missing.Summary(), missingActivity.Summary()))}, nil
}

// summarizeTopics adds sizes and settings to the metadata of topics.
func (c *call) summarizeTopics(details []kadm.TopicDetail, missing *adminclient.Failures) []listedTopic {
	var names []string
	var partitions []adminclient.TopicPartition
	for _, t := range details {
		names, partitions = append(names, t.Topic), append(partitions, allPartitions(t)...)
	}
	var configs adminclient.Results[string, []topicConfig]
	var moves adminclient.Moves
	var movesErr error
	var wg panics.Group
	wg.Go(func() {
		configs = c.optionalConfigs(names, settings.KeyBySetting, settings.KeyScopeSetting, cleanupPolicySetting)
	})
	wg.Go(func() { moves, movesErr = c.admin().MovesOf(c.ctx, details...) })
	l := c.admin().Leaders(c.api.cfg.Now, details...)
	l.SkipLeaderless = true
	sizes := l.Sizes(c.ctx, partitions)
	wg.Wait()
	missing.Add(movesErr, "check for missing replicas")
	list := make([]listedTopic, len(details))
	for i, detail := range details {
		t := listedTopic{Topic: detail.Topic, PartitionCount: len(detail.Partitions), ReplicationFactor: moves.ReplicationFactor(detail)}
		var bytes int64
		var sizeErr error
		for _, at := range allPartitions(detail) {
			// As in /v1/cluster, a partition without a leader is not also under-replicated.
			if p := detail.Partitions[at.Partition]; p.Leader < 0 {
				t.Leaderless++
			} else if moves[at].UnderReplicated(p) {
				t.UnderReplicated++
			}
			bytes, sizeErr = bytes+sizes[at].Value, cmp.Or(sizeErr, sizes[at].Err)
		}
		missing.Add(sizeErr, "get the size of topic %s", t.Topic)
		if sizeErr == nil {
			t.Bytes = &bytes
		}
		own := configs[t.Topic]
		missing.Add(own.Err, "read the settings of topic %s", t.Topic)
		t.DedupBy, t.CleanupPolicy = configValue(own.Value, settings.KeyBySetting), configValue(own.Value, cleanupPolicySetting)
		t.DedupScope = settings.TopicKeys(nonDefault(own.Value)).Scope()
		list[i] = t
	}
	return list
}
