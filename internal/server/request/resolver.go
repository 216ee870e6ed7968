package request

import (
	"context"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// TopicResolver looks up the topics of one request. Clients treat "unknown topic" as final, so
// before reporting it the resolver confirms, once per request, that the metadata is current.
type TopicResolver struct {
	env  *Env
	Ctx  context.Context
	View *metadata.View
	// refreshed means that a confirmation was attempted. Unconfirmed means that it failed, so a
	// topic that is not found may still exist.
	refreshed, Unconfirmed bool
	// hideTopics means that View may be stale and the request must not use its topics.
	hideTopics bool
}

// Resolver returns a resolver on the current metadata, for one request. It confirms the metadata
// only if a topic is not found.
func (e *Env) Resolver(ctx context.Context) TopicResolver {
	return TopicResolver{env: e, Ctx: ctx, View: e.Node.Topics()}
}

// ConfirmedResolver returns a resolver for a request that must not act on a topic that was deleted
// and recreated. It confirms the metadata first. If that fails, Unconfirmed is set and every lookup
// returns nil.
func (e *Env) ConfirmedResolver(ctx context.Context) TopicResolver {
	f := e.Resolver(ctx)
	f.refresh()
	f.hideTopics = f.Unconfirmed
	return f
}

// ByName returns the topic, or nil if it is not found. Check Unconfirmed after a nil result.
func (f *TopicResolver) ByName(name string) *metadata.Topic {
	if f.hideTopics {
		return nil
	}
	topic, ok := f.View.ByName(name)
	if !ok && f.refresh() {
		topic, _ = f.View.ByName(name)
	}
	return topic
}

// ByID is like ByName for a topic ID.
func (f *TopicResolver) ByID(id [16]byte) *metadata.Topic {
	if f.hideTopics {
		return nil
	}
	topic, ok := f.View.ByID(id)
	if !ok && f.refresh() {
		topic, _ = f.View.ByID(id)
	}
	return topic
}

// refresh updates the view, at most once, and reports whether this call did so.
func (f *TopicResolver) refresh() bool {
	if f.refreshed {
		return false
	}
	f.refreshed = true
	f.Unconfirmed = f.env.Node.Refresh(f.Ctx) != nil
	f.View = f.env.Node.Topics()
	return true
}

// NotFoundCode returns the code for a topic that was not found: unconfirmed if it may still exist,
// else absent.
func (f *TopicResolver) NotFoundCode(absent, unconfirmed errcode.Code) errcode.Code {
	if f.Unconfirmed {
		return unconfirmed
	}
	return absent
}

// TopicIDVersionMin is the first version of Produce and Fetch that names topics by ID (KIP-516).
const TopicIDVersionMin int16 = 13
