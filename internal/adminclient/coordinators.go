package adminclient

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/delay"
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

// AskCoordinators is AskInPages for a GroupSet. The client routes the requests. Names whose
// coordinator was not reached are asked for again: for Timeouts.Coordinator after the last page,
// and at most until Timeouts.Request has passed since the first. The requests need op on the names.
//
// franz-go does not retry the coordinator lookup of a sharded request. That lookup fails while the
// cluster's first one creates the coordinators' topic, and whenever it goes to a node that is down.
// A caller that repeats all its requests is not safe from the second case: the client takes the
// nodes in turn, so the lookup can go to the same node in every round.
func AskCoordinators[V any](ctx context.Context, c *Client, op kmsg.ACLOperation, set GroupSet,
	ask func(ctx context.Context, page []string) (Results[string, V], error),
) Results[string, V] {
	pages := Paging{100, ShortPageBytes, c.Timeouts.Request} // a group can have thousands of members and offsets

	return AskNodes(set, func(_ int32, names []string) Results[string, V] {
		attempts, cancel := context.WithTimeout(ctx, c.Timeouts.Request)
		defer cancel()
		got := AskInPages(ctx, pages, names, NameBytes, ask)

		// This limit ends only the waits, so that it does not cut off a slow coordinator.
		waits, cancel := context.WithTimeout(attempts, cmp.Or(c.Timeouts.Coordinator, c.Timeouts.Request))
		defer cancel()

		for {
			names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !unreached(got[name].Err) })
			if len(names) == 0 || !delay.Sleep(waits, RetryInterval) {
				return nameDenials(got, op, kmsg.ACLResourceTypeGroup, kmsg.ACLResourceTypeTransactionalId)
			}

			for name, r := range AskInPages(attempts, pages, names, NameBytes, ask) {
				if unreached(r.Err) {
					r.Err = RetriesExhaustedError{likelyCause(got[name].Err, r.Err)}
				}
				got[name] = r
			}
		}
	})
}

// likelyCause chooses between the errors of two attempts. An attempt that was skipped or cut off
// says nothing about the cause.
func likelyCause(earlier, later error) error {
	if retried, ok := errors.AsType[RetriesExhaustedError](earlier); ok {
		earlier = retried.Last
	}

	_, earlierUnsent := errors.AsType[unsentError](earlier)
	_, laterUnsent := errors.AsType[unsentError](later)
	if !earlierUnsent && (laterUnsent || TimedOut(later)) {
		return earlier
	}
	return later
}

// unreached reports whether err means that no coordinator has served a request.
func unreached(err error) bool {
	return IsUnreachable(err) ||
		errors.Is(err, kerr.CoordinatorNotAvailable) ||
		errors.Is(err, kerr.CoordinatorLoadInProgress) ||
		errors.Is(err, kerr.NotCoordinator)
}
