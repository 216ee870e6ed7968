package groups

import (
	"fmt"
	"iter"

	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// forAuthorized returns a result for each item. Only those whose consumer group the request's rule
// allows are passed to ask, which returns their results in order.
//
// Requests that name a single group need no such step: see request.Rule.Group.
func forAuthorized[Item, V any](g *request.Guard, items []Item, groupOf func(Item) string, ask func([]Item) []coordinator.Result[V]) []coordinator.Result[V] {
	var results []coordinator.Result[V] // nil until the first denial
	allowed := items
	for i, item := range items {
		switch {
		case !g.AuthorizeGroup(groupOf(item)):
			if results == nil {
				results, allowed = make([]coordinator.Result[V], len(items)), items[:i:i]
			}
			results[i].Err = errcode.ErrGroupDenied
			if g.Unconfirmed {
				results[i].Err = coordinator.ErrNotCoordinator
			}
		case results != nil:
			allowed = append(allowed, item)
		}
	}
	if results == nil {
		return ask(items)
	}
	var answers []coordinator.Result[V]
	if len(allowed) > 0 {
		answers = ask(allowed)
	}
	for i := range results {
		if results[i].Err == nil {
			results[i], answers = answers[0], answers[1:]
		}
	}
	return results
}

// authorizeTopics returns an error unless the request's rule allows all topics. The error names none
// of them, since they need not come from the client.
func authorizeTopics(g *request.Guard, topics iter.Seq[string]) error {
	for name := range topics {
		switch {
		case g.AuthorizeTopic(name):
		case g.Unconfirmed:
			return coordinator.ErrNotCoordinator
		default:
			return fmt.Errorf("%w: DESCRIBE is needed on each subscribed or assigned topic", errcode.ErrTopicDenied)
		}
	}
	return nil
}

// itself is the groupOf of a list of group IDs.
func itself(id string) string { return id }
