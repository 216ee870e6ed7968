package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/escape"
)

// GroupStates are the states of a consumer group. The last two occur only with the KIP-848
// protocol.
var GroupStates = []string{"Empty", "Stable", "PreparingRebalance", "CompletingRebalance", "Dead", "Assigning", "Reconciling"}

// ParseGroupStates parses state names, ignoring case. Its errors are usage errors.
func ParseGroupStates(names []string) ([]string, error) {
	states := make([]string, len(names))
	for i, name := range names {
		at := slices.IndexFunc(GroupStates, func(state string) bool { return strings.EqualFold(state, name) })
		if at < 0 {
			return nil, fmt.Errorf("unknown state %q: must be one of %s", name, strings.Join(GroupStates, ", "))
		}
		states[i] = GroupStates[at]
	}
	return states, nil
}

// committed returns one group's committed offsets.
func (c *connection) committed(ctx context.Context, name string) (kadm.OffsetResponses, error) {
	offsets := c.CommittedOffsets(ctx, adminclient.GroupSet{adminclient.AnyCoordinator: {name}})[name]
	if offsets.Err != nil {
		return nil, fmt.Errorf("fetch offsets of group %s: %w", escape.Name(name), adminclient.Simplify(offsets.Err))
	}
	return offsets.Value, nil
}
