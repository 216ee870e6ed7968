package api

import (
	"cmp"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
)

type listedGroup struct {
	adminclient.ListedGroup
	Lag          *int64     `json:"lag"`
	Missed       *int64     `json:"missed"`
	Committed    *offsetSum `json:"committed_offsets"`
	HiddenTopics bool       `json:"hidden_topics,omitempty"`
	// These are only for a share group.
	Locked      *int64         `json:"locked,omitempty"`
	DeadLetters *int64         `json:"waiting_dead_letters,omitempty"`
	Delayed     int64          `json:"delayed,omitempty"`
	Held        int64          `json:"held_keys,omitempty"`
	Stops       map[string]int `json:"stopped_partitions,omitempty"`
}

var groupOrders = orders[listedGroup]{
	"idle": func(g listedGroup) *int64 { return g.Idle },
	"lag":  func(g listedGroup) *int64 { return g.Lag },
	"members": func(g listedGroup) *int64 {
		if g.Members == nil {
			return nil
		}
		return new(int64(*g.Members))
	},
}

// listGroups gets the names of all groups, but members and lag only for the page, unless they
// decide which groups are on it.
func listGroups(c *call) (any, error) {
	l, err := parseListing(c, groupOrders)
	if err != nil {
		return nil, err
	}
	topic, ofTopic := c.query.Get("topic"), c.query.Has("topic")
	if ofTopic {
		if err := checkTopicName(topic); err != nil {
			return nil, err
		}
		if _, err := c.topicMetadata(kmsg.MetadataRequestTopic{Topic: &topic}); err != nil {
			return nil, topicLookupError(topic, err)
		}
	}
	var missing adminclient.Failures
	scan := c.newGroupScan(&missing)
	listed := slices.DeleteFunc(scan.leaders.ListGroups(c.ctx, nil, &missing), func(g adminclient.ListedGroup) bool { return !l.matches(g.Group) })

	// The list has the idle times, so that order needs no description of all the abandoned groups.
	byIdle := c.query.Get("sort") == "idle"
	if byIdle {
		idle := func(g adminclient.ListedGroup) int64 { return *cmp.Or(g.Idle, new(int64(-1))) }
		slices.SortStableFunc(listed, func(a, b adminclient.ListedGroup) int { return cmp.Compare(idle(b), idle(a)) })
	}

	total, all := len(listed), ofTopic || l.value != nil && !byIdle
	if !all {
		listed = paged(l.page, listed)
	}
	rows := []listedGroup{}
	for g := range scan.describe(c.ctx, listed, func(name string) bool { return !ofTopic || name == topic }) {
		if ofTopic && len(g.Partitions) == 0 {
			missing.Hidden = missing.Hidden || g.denied()
			if !g.hidden() {
				missing.Add(g.err, "find out whether group %.200q reads the topic", g.listed.Group)
			}
			continue
		}
		row := listedGroup{ListedGroup: g.listed, Lag: g.Lag, Missed: g.Missed, Locked: g.Locked, DeadLetters: g.DeadLetters, Delayed: g.Delayed}
		row.Held, row.Stops = g.Held, g.Stops
		row.OpenLetters = g.OpenLetters
		row.HiddenTopics = g.HiddenTopics && !ofTopic
		if g.err == nil {
			row.Members, row.Committed = new(len(g.Members)), sumCommittedOffsets(g.Group, scan.leaders.Topics)
		} else if !errors.Is(g.err, adminclient.ErrNoGroup) {
			missing.Add(g.err, "describe group %.200q", g.listed.Group)
		}
		rows = append(rows, row)
	}
	if all {
		total, rows = len(rows), l.sortedPage(rows)
	}
	return struct {
		Groups   []listedGroup `json:"groups"`
		Total    int           `json:"total"`
		Hidden   bool          `json:"hidden_groups,omitempty"`
		Warnings []string      `json:"warnings,omitempty"`
	}{rows, total, missing.Hidden, warnings(missing.Summary())}, nil
}
