package request

import (
	"context"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// TopicResolver looks up the topics of one request, and finds only those that its Rule allows.
// Clients treat "unknown topic" as final, so before reporting it the resolver confirms, once per
// request, that the metadata is current.
type TopicResolver struct {
	Guard
	// Denied means that the latest lookup was denied on confirmed ACLs. For a name it says nothing
	// about whether the topic exists.
	Denied bool
	// hideTopics means that View may be stale and the request must not use its topics.
	hideTopics bool
}

// Resolver returns a resolver on the current metadata, for one request. It confirms the metadata
// only if a topic is denied or not found.
func (e *Env) Resolver(ctx context.Context, a Access) TopicResolver {
	return TopicResolver{Guard: e.Guard(ctx, a)}
}

// Resolver is Env.Resolver for the call.
func (c *Call) Resolver(ctx context.Context) TopicResolver { return c.Env.Resolver(ctx, c.Access()) }

// LeasedResolver returns a resolver for a request that must not act on a topic that was deleted and
// recreated. Under a lease it is Resolver, so its view may lack new topics, partitions and ACLs.
// Otherwise it is ConfirmedResolver.
func (c *Call) LeasedResolver(ctx context.Context) TopicResolver {
	if c.Env.Node.Leased() { // first, because a lease says nothing about a view that was read earlier
		return c.Resolver(ctx)
	}
	return c.ConfirmedResolver(ctx)
}

// ConfirmedResolver returns a resolver for a request that must see every earlier change. It
// confirms the metadata first. If that fails, Unconfirmed is set and every lookup returns nil.
func (c *Call) ConfirmedResolver(ctx context.Context) TopicResolver {
	f := c.Resolver(ctx)
	f.refresh()
	f.hideTopics = f.Unconfirmed
	return f
}

// ByName returns the topic, or nil if it is denied or not found. NotFoundCode tells which.
func (f *TopicResolver) ByName(name string) *metadata.Topic {
	f.Denied = false
	if f.hideTopics {
		return nil
	}
	if !f.admits(name) {
		return nil
	}
	topic, ok := f.View.ByName(name)
	if !ok && f.refresh() && f.admits(name) {
		topic, _ = f.View.ByName(name)
	}
	return topic
}

// ByID is like ByName for a topic ID. As in Kafka, an unknown ID is not denied: IDs are random, so
// that tells a client nothing about names.
func (f *TopicResolver) ByID(id [16]byte) *metadata.Topic {
	f.Denied = false
	if f.hideTopics {
		return nil
	}
	topic, ok := f.View.ByID(id)
	if !ok && f.refresh() {
		topic, ok = f.View.ByID(id)
	}
	if !ok || !f.admits(topic.Name) {
		return nil
	}
	return topic
}

// admits applies the rule to a topic name, and sets Denied.
func (f *TopicResolver) admits(name string) bool {
	ok := f.AuthorizeTopic(name)
	f.Denied = !ok && !f.Unconfirmed
	return ok
}

// NotFoundCode returns the code for the latest lookup, which returned nil: TOPIC_AUTHORIZATION_FAILED
// if it was denied, unconfirmed if a retry may succeed, else absent.
func (f *TopicResolver) NotFoundCode(absent, unconfirmed errcode.Code) errcode.Code {
	if f.Denied {
		return errcode.TopicAuthorizationFailed
	}
	return f.DenialCode(absent, unconfirmed)
}

// Failure is like NotFoundCode for the result of any lookup, and returns errcode.None for a topic
// that was found or is known to be absent.
func (f *TopicResolver) Failure(found *metadata.Topic, unconfirmed errcode.Code) errcode.Code {
	if found != nil {
		return errcode.None
	}
	return f.NotFoundCode(errcode.None, unconfirmed)
}

// TopicIDVersionMin is the first version of Produce and Fetch that names topics by ID (KIP-516).
const TopicIDVersionMin int16 = 13
