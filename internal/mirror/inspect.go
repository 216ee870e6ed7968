package mirror

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/adminclient"
)

// inspection is what the destination alone knows about some mirrors. Each part may have failed.
type inspection struct {
	topics  []*topic
	logs    mirrorLogs
	removed removals                      // only for a forced promotion
	keys    map[topicPartition]resendKeys // likewise
	configs adminclient.Results[string, map[string]string]

	stored    map[topicPartition]storedCheckpoint
	storedErr error

	groups    groupList
	offsets   commitsByGroup // only those in the mirrors
	groupsErr error
}

func (s *inspection) names() (names []string) {
	for _, t := range s.topics {
		names = append(names, t.name)
	}
	return names
}

// readOffsets asks the coordinators concurrently, so that one that does not respond costs its timeout
// once.
func (s *inspection) readOffsets(ctx context.Context, c *cluster, selection Selection) {
	var groups sync.WaitGroup
	groups.Go(func() { s.groups, s.offsets, s.groupsErr = c.groupsIn(ctx, selection, s.names()) })
	s.stored, s.storedErr = c.checkpoints(ctx)
	groups.Wait()
}

// readTopics must follow readOffsets, or a running copier could take the offsets beyond the ends.
func (s *inspection) readTopics(ctx context.Context, c *cluster) {
	s.configs = c.configs(ctx, s.names())
	s.logs = c.readLogs(ctx, partitionsOfTopics(s.topics))
}

// groupsIn returns the selected groups, and their offsets in some topics, whose names are ordered.
func (c *cluster) groupsIn(ctx context.Context, selection Selection, topics []string) (groupList, commitsByGroup, error) {
	listed, err := c.listGroups(ctx, selection)
	names := slices.Sorted(maps.Keys(listed))
	offsets := c.offsetsOf(ctx, listed, names, selection.Topic, false)

	for _, name := range names {
		err = cmp.Or(err, offsets[name].Err)
		maps.DeleteFunc(offsets[name].Value, func(at topicPartition, _ commit) bool {
			_, found := slices.BinarySearch(topics, at.Topic)
			return !found
		})
	}
	return listed, offsets, err
}
