package mirror

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/adminclient"
)

// checkpointAttempts is how often a promotion tries to read the checkpoints. The resend depends on
// them, and their coordinator may be failing over.
const checkpointAttempts = 3

// inspection is what the destination alone knows about some mirrors. Each part may have failed.
type inspection struct {
	topics  []*topic
	logs    mirrorLogs
	configs adminclient.Results[string, map[string]string]

	stored    map[topicPartition]storedCheckpoint
	storedErr error

	groups    groupList
	offsets   commitsByGroup // only those in the mirrors
	groupsErr error
}

// inspect reads the parts concurrently, so that a node that does not respond costs its timeouts once.
func (p *promoter) inspect(ctx context.Context, c *cluster, topics []*topic) inspection {
	state := inspection{topics: topics}
	var names []string
	for _, t := range topics {
		names = append(names, t.name)
	}

	var reads sync.WaitGroup
	reads.Go(func() { state.configs = c.configs(ctx, names) })
	reads.Go(func() { state.groups, state.offsets, state.groupsErr = c.groupsIn(ctx, p.cfg.Selection, names) })

	// The ends come after the checkpoints, which a running copier could otherwise take beyond them.
	for range checkpointAttempts {
		if state.stored, state.storedErr = c.checkpoints(ctx); state.storedErr == nil {
			break
		}
	}
	state.logs = c.readLogs(ctx, partitionsOfTopics(topics))

	reads.Wait()
	return state
}

// groupsIn returns the selected groups, and their offsets in some topics, whose names are ordered.
func (c *cluster) groupsIn(ctx context.Context, selection Selection, topics []string) (groupList, commitsByGroup, error) {
	listed, err := c.listGroups(ctx, selection)
	names := slices.Sorted(maps.Keys(listed))
	offsets := c.offsetsOf(ctx, listed, names, false)

	for _, name := range names {
		err = cmp.Or(err, offsets[name].Err)
		maps.DeleteFunc(offsets[name].Value, func(at topicPartition, _ commit) bool {
			_, found := slices.BinarySearch(topics, at.Topic)
			return !found
		})
	}
	return listed, offsets, err
}
