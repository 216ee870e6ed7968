package api

import (
	"fmt"
	"hash/fnv"
	"math"
	"strconv"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
)

// offsetSum is a counter from which a client derives a rate, because a node keeps no history. Two
// sums are comparable only if they have the same series.
type offsetSum struct {
	Sum        int64  `json:"sum"`
	Partitions int    `json:"partition_count"`
	Series     string `json:"series"`
}

// add reports false if the sum would overflow. A client may commit any offset.
func (s *offsetSum) add(offset int64) bool {
	if offset > math.MaxInt64-s.Sum {
		return false
	}
	s.Sum += offset
	s.Partitions++
	return true
}

// sumEndOffsets returns nil unless the end offsets of all partitions are known. An added partition
// starts at offset 0, so only a recreated topic starts a new series.
func sumEndOffsets(topic kadm.TopicDetail, ends adminclient.Results[adminclient.TopicPartition, int64]) *offsetSum {
	s := offsetSum{Series: adminclient.FormatTopicID(topic.ID)}
	for partition := range topic.Partitions {
		if end := ends.Known(adminclient.TopicPartition{Topic: topic.Topic, Partition: partition}); end == nil || !s.add(*end) {
			return nil
		}
	}
	return &s
}

// sumCommittedOffsets returns the sum for a group whose lag has been added, or nil if it overflows
// or a part is unknown.
//
// The series covers all that can move the sum without a record being read: a partition's first
// commit or a deleted one, a recreated topic, a jump over deleted records, and a reset. A reset needs
// an empty group, so it shows as a change of members. In a group without members it looks like any
// other commit, so there each new sum starts a series.
func sumCommittedOffsets(g adminclient.Group, topics kadm.TopicDetails) *offsetSum {
	var s offsetSum
	series := fnv.New64a()
	for _, p := range g.Partitions {
		if !p.HasOffset() {
			continue
		}
		if p.Err != nil || !s.add(*p.Committed) {
			return nil
		}
		id := topics[p.Topic].ID
		fmt.Fprint(series, string(id[:]), p.Partition, p.Missed != nil && *p.Missed > 0)
	}
	for _, m := range g.Members {
		fmt.Fprintln(series, m.ID)
	}
	if len(g.Members) == 0 {
		fmt.Fprint(series, s.Sum)
	}
	s.Series = strconv.FormatUint(series.Sum64(), 36)
	return &s
}
