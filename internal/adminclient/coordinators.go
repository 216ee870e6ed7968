package adminclient

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
)

// GroupSet names groups or transactional IDs by the node ID of their coordinator, or under
// AnyCoordinator.
type GroupSet map[int32][]string

// AnyCoordinator is the key in a GroupSet of the groups whose coordinator is not known.
const AnyCoordinator = -1

// OneGroup returns the set of a single group.
func OneGroup(name string) GroupSet { return GroupSet{AnyCoordinator: {name}} }

// filter returns the names for which keep is true.
func (s GroupSet) filter(keep func(name string) bool) GroupSet {
	kept := make(GroupSet, len(s))
	for node, names := range s {
		kept[node] = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !keep(name) })
	}
	return kept
}

// AskCoordinators is AskInPages for a GroupSet. The client routes the requests. It calls ask again
// with the names whose coordinator was not reached, for at most Timeouts.Coordinator.
func AskCoordinators[V any](ctx context.Context, c *Client, set GroupSet, ask func(ctx context.Context, page []string) (Results[string, V], error)) Results[string, V] {
	askAndRetry := func(ctx context.Context, page []string) (Results[string, V], error) {
		return retryUnreached(ctx, c, page, ask)
	}

	pages := Paging{100, ShortPageBytes, c.Timeouts.Request} // a group can have thousands of members and offsets
	return AskNodes(set, func(_ int32, names []string) Results[string, V] {
		got := AskInPages(ctx, pages, names, NameBytes, askAndRetry)
		return nameDenials(got, kerr.GroupAuthorizationFailed, kerr.TransactionalIDAuthorizationFailed)
	})
}

// retryUnreached calls ask until each name has a response from its coordinator. The error applies to
// the names that have none.
//
// franz-go does not retry the coordinator lookup of a sharded request. That lookup fails while the
// cluster's first one creates the coordinators' topic, and whenever it goes to a node that is down.
// A caller that repeats all its requests is not safe from the second case: the client takes the nodes
// in turn, so the lookup can go to the same node in every round.
func retryUnreached[V any](ctx context.Context, c *Client, names []string, ask func(context.Context, []string) (Results[string, V], error)) (Results[string, V], error) {
	done := make(Results[string, V], len(names))

	// An attempt uses ctx, so that the limit of the retries does not cut off a slow coordinator.
	_, err := Retry(ctx, cmp.Or(c.Timeouts.Coordinator, c.Timeouts.Request), func(context.Context) (struct{}, error) {
		got, err := ask(ctx, names)

		var pending []string
		for _, name := range names {
			if r, ok := got[name]; ok && !unreached(r.Err) {
				done[name] = r
			} else {
				pending = append(pending, name)
				err = cmp.Or(r.Err, err)
			}
		}

		names = pending
		if len(pending) == 0 {
			return struct{}{}, nil
		}
		return struct{}{}, err
	})
	return done, err
}

// unreached reports whether err means that no coordinator has served a request.
func unreached(err error) bool {
	return IsUnreachable(err) ||
		errors.Is(err, kerr.CoordinatorNotAvailable) ||
		errors.Is(err, kerr.CoordinatorLoadInProgress) ||
		errors.Is(err, kerr.NotCoordinator)
}
