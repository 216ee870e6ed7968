package api

import (
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
)

// topicActivity says how far a topic has been written and read.
type topicActivity struct {
	Ends *offsetSum `json:"end_offsets"`
	// MaxLag is nil if the lag of any group that may read the topic is unknown.
	MaxLag      *int64  `json:"max_lag"`
	MaxLagGroup *string `json:"max_lag_group"` // also nil if no group has committed an offset
	// HiddenGroups means that MaxLag leaves out groups, which may or may not read the topic.
	HiddenGroups bool `json:"hidden_groups,omitempty"`
}

// topicActivities returns the activity of each topic. The call must have a client of its own.
func (c *call) topicActivities(details []kadm.TopicDetail, missing *adminclient.Failures) map[string]*topicActivity {
	scan := c.newGroupScan(missing)
	var partitions []adminclient.TopicPartition
	for _, t := range details {
		scan.leaders.Topics[t.Topic], partitions = t, append(partitions, allPartitions(t)...)
	}
	ends := scan.leaders.Offsets(c.ctx, partitions, adminclient.LogEnd)
	for _, p := range partitions {
		missing.Add(ends[p].Err, "get the end offset of %v", p)
	}
	activities := make(map[string]*topicActivity, len(details))
	for _, t := range details {
		activities[t.Topic] = &topicActivity{Ends: sumEndOffsets(t, ends), MaxLag: new(int64(0))}
	}

	var unread adminclient.Failures
	listed := scan.leaders.ListGroups(c.ctx, nil, &unread)
	if unread.Err() == nil {
		for g := range scan.describe(c.ctx, listed, func(topic string) bool { return activities[topic] != nil }) {
			unread.Hidden = unread.Hidden || g.denied()
			if !g.hidden() {
				unread.Add(g.err, "describe group %.200q", g.listed.Group)
			}
			for topic, lag := range g.LagByTopic() {
				activities[topic].addLag(g.listed.Group, lag)
			}
		}
	}
	for _, a := range activities {
		a.HiddenGroups = unread.Hidden
	}
	if err := unread.Summary(); err != nil { // such a group may read any topic
		missing.AddError(err)
		for _, a := range activities {
			a.addLag("", nil)
		}
	}
	return activities
}

// addLag counts the lag of one group, which is nil if it is unknown.
func (a *topicActivity) addLag(group string, lag *int64) {
	switch {
	case lag == nil || a.MaxLag == nil:
		a.MaxLag, a.MaxLagGroup = nil, nil
	case a.MaxLagGroup == nil || *lag > *a.MaxLag:
		a.MaxLag, a.MaxLagGroup = lag, &group
	}
}
